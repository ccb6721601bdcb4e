/**
 * Checks that every job that Nomad accepts can be decoded and then signed: in the node's state, in traffic reports
 * and in run records.
 */
import { createHash } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { jest } from "@jest/globals";
import * as fc from "fast-check";
import { pino } from "pino";
import type { NodeAllocation } from "../../../../src/agents/nomad/api.js";
import { decodeNodeAllocation, decodeUsage } from "../../../../src/agents/nomad/decode.js";
import { checkChain } from "../../../../src/beacon/proofs/proof-chain.js";
import type { MarkedTraffic } from "../../../../src/beacon/proofs/proof-record.js";
import type { UsageStatement } from "../../../../src/beacon/proofs/usage-record.js";
import { exportProofs, readRunLogs } from "../../../../src/cli/proofs/run-logs.js";
import { systemClock } from "../../../../src/runtime/clock.js";
import { verifyOwnRecord, RUN_LOGS, SeriesDirectory } from "../../../../src/features/signed-series.js";
import { measured } from "../../../../src/sidecar/measure/reading.js";
import { workloadsOf } from "../../../../src/sidecar/measure/workloads.js";
import { RootPublisher } from "../../../../src/features/run-records/root-publisher.js";
import { RunRecorder, type RunRecorderDeps } from "../../../../src/features/run-records/recorder.js";
import { type LedgerEntry, TrafficLedger } from "../../../../src/features/traffic/reports/traffic-ledger.js";
import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import type { Self } from "../../../../src/sidecar/self/self.js";
import { LeftOutItems } from "../../../../src/sidecar/self/left-out.js";
import { allMetrics } from "../../../harness/all-metrics.js";
import { KvStore } from "../../../harness/kv-store.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { keyOf, PERIOD_MS, START_MS } from "../../../harness/usage.js";
import { tempDir } from "../../../harness/temp-dir.js";

const signing = { node: "node-1", datacenter: "dc1", epoch: 1, identity: identity(1) };
const STARTED_MS = NOW_MS - 10_000;
const idOf = (i: number) => `${String(i).padStart(8, "0")}-0000-4000-8000-112233445566`;

let stateDir: string;
beforeEach(() => void (stateDir = tempDir("ibrl-odd-")));

const ORDINARY_JOB = {
  job: "web",
  group: "app",
  tasks: ["main"],
  driver: "exec",
  label: "http",
  port: 8_080,
  meta: {} as Record<string, string>,
  config: {} as unknown,
  restarts: 0,
  exitCode: 0,
  signal: 0,
};

/** Builds an entry of `GET /v1/node/ID/allocations`. Each task has the ten events that Nomad keeps. */
function allocation(i: number, changes: Partial<typeof ORDINARY_JOB> = {}) {
  const { job, group, tasks, driver, label, port, meta, config, restarts, exitCode, signal } = {
    ...ORDINARY_JOB,
    ...changes,
  };
  const Events = Array.from({ length: 10 }, (_, n) => ({
    Type: n % 2 === 0 ? "Terminated" : "Started",
    Time: (STARTED_MS + n) * 1e6,
    ExitCode: exitCode,
    Signal: signal,
  }));
  const state = { State: "running", Restarts: restarts, StartedAt: new Date(STARTED_MS).toISOString(), Events };
  const Tasks = tasks.map((Name) => ({ Name, Driver: driver, Config: config }));
  return {
    ID: idOf(i),
    JobID: job,
    Namespace: "default",
    NodeID: "n1",
    NodeName: "nomad-1",
    TaskGroup: group,
    ClientStatus: "running",
    DesiredStatus: "run",
    CreateTime: STARTED_MS * 1e6,
    ModifyTime: STARTED_MS * 1e6,
    Job: { ID: job, Version: 0, Meta: meta, TaskGroups: [{ Name: group, Tasks }] },
    AllocatedResources: { Shared: { Ports: [{ Label: label, HostIP: "10.0.0.1", Value: port }] } },
    TaskStates: Object.fromEntries(tasks.map((name) => [name, state])),
  };
}

function decodeAllocations(entries: readonly object[]): NodeAllocation[] {
  return entries.map(decodeNodeAllocation);
}

interface Sample {
  listed?: NodeAllocation[];
  /** The meter's total for allocation 1. */
  total?: MarkedTraffic;
  /** Its total when the sidecar stops after this sample. */
  totalAtStop?: MarkedTraffic;
}

/** Runs the recorder for two samples or those of `timeline`, and returns it with the allocations that it skipped. */
async function runRecorder(allocations: NodeAllocation[], stats: object = {}, timeline?: readonly Sample[]) {
  const stop = new AbortController();
  let samples = 0;
  const clock = {
    nowMs: () => NOW_MS + samples * 30_000,
    monoMs: () => samples * 30_000,
    sleep: async () => {
      if (++samples === (timeline?.length ?? 2)) stop.abort();
    },
  };
  const logger = pino({ level: "silent" });
  const leftOut = new LeftOutItems(logger, clock, () => {});
  const sealed = Buffer.alloc(171);
  const runLogs = new SeriesDirectory(stateDir, RUN_LOGS);
  const consul = new KvStore();
  const rootPublisher = new RootPublisher({
    stateDir,
    runLogs,
    self: { cadence: { publishIntervalMs: 100_000 }, writeBudget: { tryTake: () => false } } as unknown as Self,
    consul,
    clock,
    health: { up: () => {}, down: () => {} },
  });
  const recorder = new RunRecorder({
    sampleIntervalMs: 30_000,
    runLogs,
    rootPublisher,
    traffic: async () => {
      const total = stop.signal.aborted ? timeline?.at(-1)?.totalAtStop : timeline?.[samples]?.total;
      return new Map(total && [[idOf(1), total]]);
    },
    self: {
      signing,
      newest: { beacon: { sealed, hash: createHash("sha256").update(sealed).digest("hex") } },
      nomadNode: "n1",
      isOwnKey: () => true,
    } as unknown as RunRecorderDeps["self"],
    nomad: {
      allocations: async () => ({ value: timeline?.[samples]?.listed ?? allocations }),
      usage: async () => decodeUsage(stats),
    } as unknown as RunRecorderDeps["nomad"],
    consul,
    leftOut,
    metrics: allMetrics({ defaults: false }),
    clock,
    logger,
  });
  await recorder.run(stop.signal);
  return { recorder, leftOut: leftOut.list() };
}

/** Returns an allocation's verified run records, and expects them to form one chain. */
function chainOf(id: string) {
  const { segments = [] } = new SeriesDirectory(stateDir, RUN_LOGS).read(id) ?? {};
  const opened = segments.map((sealed) => verifyOwnRecord(RUN_LOGS, sealed, { isOwnKey: () => true }));
  expect(checkChain(opened)).toMatchObject({ ok: true });
  return opened.map(({ record }) => record);
}

/** Runs a ledger for one period, and returns the entries of its reports and the deltas that it skipped. */
function runLedger(counted: readonly LedgerEntry["of"][]) {
  const reports = new Map<number, UsageStatement>();
  const leftOut: string[] = [];
  const ledger = new TrafficLedger({
    periodMs: PERIOD_MS,
    last: null,
    signing: () => signing,
    price: () => ({ priceMicroUsdPerGb: 10_000 }),
    write: ({ record }) => void reports.set(record.part, record),
    onLeftOut: (item) => void leftOut.push(item),
  });
  const added = counted.map((of) => ({ of, bytesIn: 1, bytesOut: 2, meteredMs: 1_000 }));
  ledger.add(added, START_MS, START_MS + PERIOD_MS);
  const all = [...reports.values()];
  return { rows: all.flatMap(({ rows }) => rows), seen: all.flatMap(({ seen }) => seen), leftOut };
}

const local = ({ id, jobId: job, namespace }: Pick<NodeAllocation, "id" | "jobId" | "namespace">) => ({
  allocation: { id, job, namespace, endpoints: [] },
});

describe("RunRecorder, RecordSigner and TrafficLedger", () => {
  test("sign every allocation that Nomad accepts, whatever its names and numbers", async () => {
    const unit = fc.oneof(
      fc.constantFrom("\t", "\n", "\x1b", "\x7f", "\u009b", "\u2028", "\u202e", "\ufffd", "😀", "語", "a"),
      fc.string({ unit: "binary", minLength: 1, maxLength: 1 }),
    );
    const short = fc.string({ unit, minLength: 1, maxLength: 3 });
    const name = fc.oneof(
      short,
      fc.constantFrom("__proto__", "constructor", "toString"),
      fc.tuple(short, fc.integer({ min: 300, max: 2_000 })).map(([part, times]) => part.repeat(times)),
    );
    const count = fc.oneof(fc.nat(300), fc.constantFrom(2 ** 31, 2 ** 32, Number.MAX_SAFE_INTEGER));
    const job = fc.record({
      job: name,
      group: name,
      tasks: fc.uniqueArray(name, { minLength: 1, maxLength: 4 }),
      driver: name,
      label: fc.oneof(name, fc.constant("")),
      port: fc.oneof(fc.integer({ min: -1, max: 65_536 }), count),
      meta: fc.dictionary(fc.constantFrom("ibrl_bandwidth_mbit", "ibrl_order", "ibrl_name", "ibrl_decision_id"), name),
      restarts: count,
      exitCode: fc.oneof(count, fc.constant(-1)),
      signal: count,
    });
    const figure = fc.oneof(fc.double({ min: 0, max: 400, noNaN: true }), fc.constant(2 ** 64));
    await fc.assert(
      fc.property(fc.array(job, { minLength: 1, maxLength: 12 }), figure, figure, async (jobs, Percent, RSS) => {
        rmSync(join(stateDir, RUN_LOGS.directory), { recursive: true, force: true });
        const allocations = decodeAllocations(jobs.map((one, i) => allocation(i, one)));
        const ids = jobs.map((_, i) => idOf(i));

        const CpuStats = { Percent, Measured: ["Percent"] };
        const stats = { ResourceUsage: { CpuStats, MemoryStats: { RSS, Measured: ["RSS"] } } };
        const { recorder, leftOut } = await runRecorder(allocations, stats);
        expect(leftOut).toEqual([]);
        const events = ids.map((id) => chainOf(id).flatMap((segment) => segment.events).length);
        expect(events).toEqual(jobs.map(({ tasks }) => 10 * tasks.length));

        const self = { identity: identity(1), epoch: { next: () => ({ epoch: 1, sequence: 1 }) } } as unknown as Self;
        const signer = new RecordSigner(self, systemClock, 1, (id) => recorder.newestRecordOf(id));
        const node = { node: "node-1", datacenter: "dc1", nodeId: "", address: "10.0.0.1" };
        const workloads = workloadsOf(measured(allocations)).value ?? [];
        const { state } = signer.sign(node, { capabilities: [], workloads }, 300_000);
        expect(state.record.workloads?.map(({ id, proof }) => proof && id)).toEqual(ids);

        expect(runLedger(allocations.map(local))).toMatchObject({
          rows: ids.map((id) => ({ allocation: id, bytesIn: 1, bytesOut: 2 })),
          leftOut: [],
        });
      }),
      { seed: 50, numRuns: 15 },
    );
  }, 120_000);
});

describe("TrafficLedger", () => {
  test("skips and names a delta that no report can contain, and reports the others", () => {
    const [good, bad] = ["web", "report\t"].map((jobId, i) => local({ id: idOf(i), jobId, namespace: "default" }));
    const peer = { key: keyOf(identity(2)), node: "no name" };
    const { rows, seen, leftOut } = runLedger([bad!, { ...good!, peer }, { far: { ...peer, allocation: "a" } }, good!]);
    expect([rows, seen]).toEqual([[expect.objectContaining({ job: "web", bytesOut: 2, peers: [] })], []]);
    expect(leftOut).toEqual([
      `allocation ${idOf(1)} of job report\t`,
      `allocation ${idOf(0)} of job web, traffic with no name`,
      "allocation a on no name",
    ]);
  });

  test("starts a new part when long names fill one, including names that a peer signed", () => {
    const many = Array.from({ length: 150 }, (_, i) => `${i}${"語".repeat(1_000)}`);
    const { rows, seen, leftOut } = runLedger([
      ...many.map((jobId, i) => local({ id: idOf(i), jobId, namespace: "default" })),
      ...many.map((id) => ({ far: { key: keyOf(identity(2)), node: "node-2", allocation: id } })),
    ]);
    expect([rows.length, seen.length, leftOut]).toEqual([150, 150, []]);
  });
});

describe("RunRecorder", () => {
  test("splits events that do not fit into one segment over several, and loses none", async () => {
    const tasks = Array.from({ length: 60 }, (_, i) => `task-${i}`);
    await runRecorder(decodeAllocations([{ ...allocation(0, { tasks }), ClientStatus: "complete" }]));
    const chain = chainOf(idOf(0));
    expect(chain.flatMap(({ events }) => events)).toHaveLength(600);
    expect(chain.map(({ ended }) => ended)).toEqual(["", "complete"]);
  });

  test("skips and names a job that is nested too deeply to hash, and records the next one", async () => {
    const config: unknown = JSON.parse(`${'{"a":'.repeat(9_000)}1${"}".repeat(9_000)}`);
    const { leftOut } = await runRecorder(decodeAllocations([allocation(0, { config }), allocation(1)]));
    expect(leftOut).toMatchObject([{ part: "run-records", item: `allocation ${idOf(0)}` }]);
    expect(chainOf(idOf(1))[0]?.job).toBe("web");
  });
});

describe("readRunLogs", () => {
  test("warns about a damaged log and returns the others, but throws if that log is requested or all are damaged", async () => {
    await runRecorder(decodeAllocations([allocation(0, { job: "damaged" }), allocation(1)]));
    const damage = (i: number) => writeFileSync(join(stateDir, RUN_LOGS.directory, `${idOf(i)}.json`), "{");
    damage(0);
    const stderr = jest.spyOn(process.stderr, "write").mockReturnValue(true);
    try {
      expect(readRunLogs(stateDir).map((kept) => kept.allocation)).toEqual([idOf(1)]);
      expect(stderr.mock.calls).toEqual([[expect.stringMatching(`^warning: left out: .*${idOf(0)}`)]]);
      expect(exportProofs(stateDir, "web").found).toHaveLength(1);
      expect(() => exportProofs(stateDir, "00000000")).toThrow("is not a run record");
      damage(1);
      expect(() => readRunLogs(stateDir)).toThrow("is not a run record");
    } finally {
      stderr.mockRestore();
    }
  });
});

describe("RunRecorder with late or stale lists from Nomad", () => {
  const sent = (bytesOut: number) => ({ bytesIn: 0, bytesOut, meteredMs: 0 });
  const listedWith = (ClientStatus: string, startedMs: number, more = {}) => {
    const main = { State: "running", Restarts: 0, StartedAt: new Date(startedMs).toISOString(), Events: [], ...more };
    return decodeAllocations([{ ...allocation(1), ClientStatus, TaskStates: { main } }]);
  };
  const running = listedWith("running", NOW_MS - 1_000);
  const gaps = () => chainOf(idOf(1)).flatMap(({ spans }) => spans.flatMap(({ gap }) => gap ?? []));

  test.each([
    ["no-answer", "after", 1_000],
    ["not-watched", "before", -1_000],
  ])("calls a late first sample %s if the task started %s the sidecar", async (reason, _, offsetMs) => {
    await runRecorder([], {}, [{}, {}, {}, { listed: listedWith("running", NOW_MS + offsetMs) }]);
    expect(gaps()).toEqual([reason]);
  });

  test("neither blames the sidecar nor counts twice if a list omits the allocation", async () => {
    const total = sent(700);
    await runRecorder([], {}, [
      { listed: running, total },
      { total },
      { total },
      { listed: running, total: sent(900) },
    ]);
    expect(gaps()).toEqual(["no-answer"]);
    expect(chainOf(idOf(1)).at(-1)?.totals.traffic).toEqual(sent(900));
  });

  test("has the last bytes and marks of an allocation that had ended before the last sample", async () => {
    const listed = listedWith("complete", NOW_MS - 1_000, { FinishedAt: new Date(NOW_MS - 5).toISOString() });
    await runRecorder(running, {}, [{ total: sent(1) }, { listed, total: { portsOnly: true, ...sent(60) } }]);
    expect(chainOf(idOf(1)).at(-1)).toMatchObject({
      ended: "complete",
      portsOnly: true,
      totals: { traffic: sent(60) },
    });
  });

  test("has the bytes between the last sample and the sidecar's stop", async () => {
    await runRecorder(running, {}, [{ total: sent(1) }, { total: sent(20), totalAtStop: sent(7_000) }]);
    expect(chainOf(idOf(1)).at(-1)?.totals.traffic).toEqual(sent(7_000));
  });

  test("marks the traffic as partial after a restart of the sidecar", async () => {
    await runRecorder(running, {}, [{ total: sent(1) }]);
    await runRecorder(running, {}, [{}, { total: sent(2) }]);
    expect(chainOf(idOf(1)).map(({ partial }) => partial)).toEqual([undefined, true]);
  });
});
