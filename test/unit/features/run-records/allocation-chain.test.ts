/** Checks that a run log stays one valid chain, with its gaps and no duplicate event, across crashes and restarts. */
import { createHash } from "node:crypto";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { BEACON, verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { checkChain } from "../../../../src/beacon/proofs/proof-chain.js";
import { PROOF } from "../../../../src/beacon/proofs/proof-record.js";
import type { AllocationRun } from "../../../../src/features/run-records/allocation-run.js";
import {
  AllocationChain,
  MAX_STORED_SEGMENTS,
  type SignerWithBeacon,
} from "../../../../src/features/run-records/allocation-chain.js";
import { RUN_LOGS, type RunLog, SeriesDirectory } from "../../../../src/features/signed-series.js";
import { STARTED_MS, SUBJECT } from "../../../harness/proofs.js";
import { beacon, identity } from "../../../harness/records.js";
import { tempDir } from "../../../harness/temp-dir.js";

const SAMPLE_MS = 1_000;
const own = Buffer.from(identity(1).publicKey).toString("hex");
const trust = { isOwnKey: (key: string) => key === own };
let dir: string;
let folder: SeriesDirectory<RunLog>;
beforeEach(() => {
  dir = tempDir("ibrl-proofs-");
  folder = new SeriesDirectory(dir, RUN_LOGS);
});

const signing = (epoch = 1): SignerWithBeacon => ({
  node: "node-1",
  datacenter: "dc1",
  epoch,
  beacon: { hash: "22".repeat(32), sealed: Buffer.alloc(171) },
  identity: identity(1),
});
const started = { type: "Started", atNs: STARTED_MS * 1e6 };
function run(changes: Partial<AllocationRun> = {}, events = [started]): AllocationRun {
  return {
    allocation: SUBJECT.allocation,
    job: "web",
    namespace: "default",
    taskGroup: "app",
    jobVersion: 0,
    jobHash: SUBJECT.jobHash,
    driver: "raw_exec",
    clientStatus: "running",
    tasks: [{ name: "web", startedAtMs: STARTED_MS, restarts: 0, events }],
    ...changes,
  };
}
/** Creates a chain as a restarted sidecar does, from the stored log alone. */
const loadChain = () =>
  new AllocationChain(SAMPLE_MS, folder.read(SUBJECT.allocation), trust, (stored) =>
    folder.write(SUBJECT.allocation, stored),
  );
const segments = () =>
  (folder.read(SUBJECT.allocation)?.segments ?? []).map((sealed) => {
    const opened = verifyStatement(PROOF, sealed);
    if (!opened.ok) throw new Error(opened.detail);
    return opened.signed;
  });
const events = () => segments().flatMap(({ record }) => record.events.map(({ type }) => type));

describe("AllocationChain", () => {
  test("records the samples, a task restart and the exit code, and ignores samples after the end", () => {
    const chain = loadChain();
    const restarted = [started, { type: "Restarting", atNs: started.atNs + 2e9 }];
    chain.addSample(run(), { cpuPpm: 10, memoryBytes: 20 }, STARTED_MS + 1_000, signing());
    chain.addSample(
      run({ tasks: [{ name: "web", startedAtMs: STARTED_MS + 2_000, restarts: 1, events: restarted }] }),
      { memoryBytes: 21 },
      STARTED_MS + 3_000,
      signing(),
    );
    const ended = [...restarted, { type: "Terminated", atNs: started.atNs + 3.5e9, exitCode: 3 }];
    chain.addSample(
      run({
        clientStatus: "failed",
        tasks: [
          {
            name: "web",
            startedAtMs: STARTED_MS + 2_000,
            finishedAtMs: STARTED_MS + 3_500,
            restarts: 1,
            events: ended,
          },
        ],
      }),
      undefined,
      STARTED_MS + 4_000,
      signing(),
    );
    expect(chain.ended).toBe(true);
    chain.addSample(run(), {}, STARTED_MS + 5_000, signing());
    expect(checkChain(segments())).toMatchObject({
      ok: true,
      startedMs: STARTED_MS,
      endedMs: STARTED_MS + 3_500,
      gaps: [],
      totals: { watchedMs: 3_500, restarts: 1 },
    });
    expect(segments().map(({ record }) => record.spans)).toEqual([
      [{ endMs: STARTED_MS + 1_000, cpuPpm: 10, memoryBytes: 20 }],
      [{ endMs: STARTED_MS + 3_000, memoryBytes: 21 }],
      [{ endMs: STARTED_MS + 3_500 }],
    ]);
    expect(segments().flatMap(({ record }) => record.events)).toEqual([
      { task: "web", type: "Started", atMs: STARTED_MS },
      { task: "web", type: "Restarting", atMs: STARTED_MS + 2_000 },
      { task: "web", type: "Terminated", atMs: STARTED_MS + 3_500, exitCode: 3 },
    ]);
    expect(segments().at(-1)?.record.ended).toBe("failed");
  });

  test("stores the decision and the referenced beacons across a sidecar restart and a new beacon", () => {
    const sealedBeacon = (sequence: number) => {
      const sealed = signRecord(BEACON, beacon({ sequence }), identity(1));
      return { hash: createHash("sha256").update(sealed).digest("hex"), sealed };
    };
    const by = (sequence: number): SignerWithBeacon => ({ ...signing(), beacon: sealedBeacon(sequence) });
    const chain = loadChain();
    expect(chain.hasDecision).toBe(false);
    chain.setDecision(Buffer.from("a decision"));
    chain.addSample(run(), {}, STARTED_MS + 1_000, by(1));
    chain.addSample(run({}, [started, { type: "Signaling", atNs: started.atNs + 1e9 }]), {}, STARTED_MS + 2_000, by(1));
    const reloaded = loadChain();
    expect(reloaded.hasDecision).toBe(true);
    reloaded.addSample(run(), {}, STARTED_MS + 3_000, by(2));
    reloaded.flush(STARTED_MS + 3_000, by(2));
    const stored = folder.read(SUBJECT.allocation);
    expect(stored?.decision).toEqual(Buffer.from("a decision"));
    expect(stored?.beacons).toEqual([1, 2].map((sequence) => Buffer.from(sealedBeacon(sequence).sealed)));
    expect(segments().map(({ record }) => record.beaconHash)).toEqual(
      [1, 1, 2].map((sequence) => sealedBeacon(sequence).hash),
    );
  });

  test("records a gap with its reason if Nomad reports no usage or the sidecar was down", () => {
    const chain = loadChain();
    chain.addSample(run(), {}, STARTED_MS + 1_000, signing());
    chain.addSample(run(), undefined, STARTED_MS + 2_000, signing());
    chain.addSample(run(), {}, STARTED_MS + 6_000, signing());
    chain.flush(STARTED_MS + 6_000, signing());
    const reloaded = loadChain();
    reloaded.addSample(run(), {}, STARTED_MS + 60_000, signing(2));
    reloaded.addSample(run(), {}, STARTED_MS + 61_000, signing(2));
    reloaded.flush(STARTED_MS + 61_000, signing(2));
    expect(checkChain(segments())).toMatchObject({
      ok: true,
      gaps: [
        { reason: "no-answer", ms: 5_000 },
        { reason: "not-watched", ms: 54_000 },
      ],
      totals: { watchedMs: 2_000, gapMs: 59_000 },
    });
    expect(events()).toEqual(["Started"]);
  });

  test("records an allocation that ended before its first sample as one gap with its events", () => {
    const ended = [started, { type: "Terminated", atNs: started.atNs + 9e9, exitCode: 0 }];
    loadChain().addSample(
      run({
        clientStatus: "complete",
        tasks: [{ name: "web", startedAtMs: STARTED_MS, finishedAtMs: STARTED_MS + 9_000, restarts: 0, events: ended }],
      }),
      undefined,
      STARTED_MS + 90_000,
      signing(),
    );
    expect(checkChain(segments())).toMatchObject({
      ok: true,
      endedMs: STARTED_MS + 9_000,
      totals: { watchedMs: 0, gapMs: 9_000 },
    });
    expect(events()).toEqual(["Started", "Terminated"]);
  });

  test("keeps one unbroken chain with each event once, however often the sidecar is killed", async () => {
    await fc.assert(
      fc.property(fc.array(fc.constantFrom("sample", "kill", "restart", "clock back"), { maxLength: 60 }), (steps) => {
        rmSync(join(dir, "proofs"), { recursive: true, force: true });
        let chain = loadChain();
        let epoch = 1;
        let nowMs = STARTED_MS;
        let nomadMs = STARTED_MS;
        const nomadEvents = [started];
        for (const step of steps) {
          nowMs += step === "clock back" ? -300 : 900;
          if (step === "kill") [chain, epoch] = [loadChain(), epoch + 1];
          nomadMs += 700;
          if (step === "restart")
            nomadEvents.push({ type: `Restarting ${String(nomadEvents.length)}`, atNs: nomadMs * 1e6 });
          chain.addSample(run({}, nomadEvents), {}, nowMs, signing(epoch));
        }
        chain.addSample(run({ clientStatus: "complete" }, nomadEvents), undefined, nowMs + 1_000, signing(epoch));
        expect(checkChain(segments())).toMatchObject({ ok: true, prunedSegments: 0, startedMs: STARTED_MS });
        expect(events()).toEqual(nomadEvents.map(({ type }) => type));
      }),
      { numRuns: 60 },
    );
  });

  test("prunes the oldest segments and does not record their events again", () => {
    const chain = loadChain();
    for (let i = 1; i <= 10 * (MAX_STORED_SEGMENTS + 5); i++)
      chain.addSample(run(), {}, STARTED_MS + i * SAMPLE_MS, signing());
    expect(segments()).toHaveLength(MAX_STORED_SEGMENTS);
    expect(checkChain(segments())).toMatchObject({ ok: true, totals: { gapMs: 0 } });
    const reloaded = loadChain();
    reloaded.addSample(run(), {}, STARTED_MS + 10 * (MAX_STORED_SEGMENTS + 6) * SAMPLE_MS, signing(2));
    reloaded.flush(STARTED_MS + 10 * (MAX_STORED_SEGMENTS + 6) * SAMPLE_MS, signing(2));
    expect(checkChain(segments())).toMatchObject({ ok: true });
    expect(events()).toEqual([]);
  });

  test("leaves the stored chain intact if a write fails, and continues from it", () => {
    loadChain().addSample(run(), {}, STARTED_MS + 1_000, signing());
    const full = new AllocationChain(SAMPLE_MS, folder.read(SUBJECT.allocation), trust, () => {
      throw new Error("disk full");
    });
    full.addSample(run(), {}, STARTED_MS + 2_000, signing());
    expect(() => full.flush(STARTED_MS + 2_000, signing())).toThrow("disk full");
    const reloaded = loadChain();
    reloaded.addSample(run(), {}, STARTED_MS + 3_000, signing());
    reloaded.flush(STARTED_MS + 3_000, signing());
    expect(checkChain(segments())).toMatchObject({ ok: true, totals: { watchedMs: 3_000 } });
    expect(readdirSync(join(dir, "proofs"))).toEqual([`${SUBJECT.allocation}.json`]);
  });

  test("refuses to continue a stored chain that is truncated, damaged or signed by another key", () => {
    const chain = loadChain();
    chain.addSample(run(), {}, STARTED_MS + 1_000, signing());
    chain.addSample(
      run({}, [started, { type: "Signaling", atNs: started.atNs + 1e9 }]),
      {},
      STARTED_MS + 2_000,
      signing(),
    );
    const stored = folder.read(SUBJECT.allocation);
    folder.write(SUBJECT.allocation, { segments: (stored?.segments ?? []).slice(1), beacons: [], eventsUntilNs: {} });
    expect(loadChain).toThrow("segment 1 of 1: begins with segment 1");
    folder.write(SUBJECT.allocation, { segments: stored?.segments ?? [], beacons: [], eventsUntilNs: {} });
    expect(() => new AllocationChain(SAMPLE_MS, stored, { isOwnKey: () => false }, () => {})).toThrow(
      "not this node's",
    );
    writeFileSync(join(dir, "proofs", `${SUBJECT.allocation}.json`), '{"v":1,"segm');
    expect(loadChain).toThrow("is not a run record");
  });
});
