/**
 * Tests placement under random faults. For a minute, three of five nodes die, are cut off, restart and run out of
 * capacity, in any combination. Afterwards every workload must run exactly once, on the node that its policy prefers or
 * with a recorded reason. The two healthy nodes must never look worse because of the others.
 *
 * HYPERCORE_TEST_SEED repeats a run, and HYPERCORE_TEST_CHURN_MINUTES makes it longer.
 */
import { mkdirSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { joinReports } from "../../src/beacon/quality/join.js";
import { storedRecordsViaSidecar } from "../../src/features/placement/api/policy-client.js";
import { WorkloadClient, fetchWorkloadStatuses } from "../../src/features/pinned-workloads/api/workload-client.js";
import { findDecision } from "../../src/cli/placement/decisions/stored-decision.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { killChurnedNode, applyDisruptions, disruptionsOf } from "../harness/churn.js";
import { eventually } from "../harness/cluster.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { isTooBusy, listed, type ListedState, sidecarOf, stateIn } from "../harness/observe.js";
import { Lab } from "../harness/lab.js";

const MINUTE_MS = 60_000;
const durationMs = MINUTE_MS * Number(process.env["HYPERCORE_TEST_CHURN_MINUTES"] ?? 1);
const seed = Number(process.env["HYPERCORE_TEST_SEED"] ?? Math.floor(Math.random() * 1_000_000));
/** These nodes get the faults. node-1, which runs the Consul and Nomad servers, and node-2 stay healthy. */
const CHURNED_NODES = [2, 3, 4];
/** A Nomad client that has just resumed can still start an allocation that the servers have replaced meanwhile. */
const CATCH_UP_MS = 10_000;
/** This node dies a minute before the end and stays dead. */
const doomed = CHURNED_NODES[seed % CHURNED_NODES.length] as number;

interface Workload {
  name: string;
  id: string;
  isExclusive: boolean;
}

let lab: Lab;
let cluster: LocalCluster;
let client: WorkloadClient | undefined;
let address: string;

const test = testUnless(await whyNoNamespaces());

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 5 });
  cluster = await lab.startCluster({
    // After a node's death, Nomad 1.6.3 kills whichever processes now have its executors' PIDs (hashicorp/nomad#23969).
    env: await preferringNewerNomad(),
    nomad: true,
    sidecarArgs: (index) => [
      "--measure-interval=1s",
      "--publish-interval-min=5s",
      "--validity-min=300s",
      "--probe-interval=200ms",
      "--probe-window=10s",
      "--insecure-bind",
      "--stop-on-client-after=25s",
      ...(index === doomed ? ["--capability=only-here"] : []),
    ],
  });
  ({ address, client } = await lab.connect(1));
  mkdirSync(timestampDir());
}, 600_000);

afterAll(() => lab?.end(), 60_000);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;
const timestampDir = (): string => join(cluster.folder, "stamps");
const policy = (more: object) => Buffer.from(JSON.stringify({ version: 2, name: "churned", mode: "enforce", ...more }));

/** Each allocation appends timestamps to its own file. The loop uses only bash builtins, so it starts no process. */
const PROGRAM = () =>
  `mkdir -p ${timestampDir()}/$NOMAD_JOB_ID; exec 3<> <(:); while :; do echo $EPOCHREALTIME; read -t 0.3 -u 3; done >> ${timestampDir()}/$NOMAD_JOB_ID/$NOMAD_ALLOC_ID`;

async function spawn(name: string, more: object): Promise<Workload> {
  const request = {
    image_ref: `raw_exec:///bin/bash?arg=-c&arg=${encodeURIComponent(PROGRAM())}`,
    cores: 1,
    cpu_mhz: 50,
    memory: 32,
    request_id: name,
    ...more,
  };
  // The request ID makes the spawn idempotent, so it can be retried until there is a response.
  const { id = "" } = await eventually(() => (client as WorkloadClient).spawn(request, 60_000), {
    timeoutMs: 120_000,
    everyMs: 1_000,
  });
  return { name, id: id ?? "", isExclusive: !("allow_overlap" in more) };
}

/** Returns the first and last timestamp of each allocation, in Unix seconds. */
function lifetimesOf({ id }: Workload): { from: number; to: number }[] {
  const of = join(timestampDir(), id);
  return readdirSync(of)
    .map((copy) => {
      const lived = readFileSync(join(of, copy), "utf8").trim().split("\n").map(Number);
      return { from: lived[0] ?? NaN, to: lived.at(-1) ?? NaN };
    })
    .sort((a, b) => a.from - b.from);
}

const liveAllocations = ({ id }: Workload): string[] =>
  readdirSync(join(timestampDir(), id)).filter(
    (copy) => Date.now() - statSync(join(timestampDir(), id, copy)).mtimeMs < 3_000,
  );

/** A node with fewer observers can lack a reputation. That happens while two of the five sidecars are stopped or new. */
const MIN_OBSERVERS = 3;

/** Counts the nodes whose link to `subject` is confirmed by both ends. A restarted sidecar has a state, but no such link yet. */
function countObservers(subject: ListedState, states: readonly ListedState[]): number {
  const linkOf = (from: ListedState, to: ListedState) =>
    stateIn(from)?.links?.find(({ peer }) => peer === to.node.name);
  return states.filter((observer) => {
    const [forth, back] = [linkOf(observer, subject), linkOf(subject, observer)];
    return forth !== undefined && back !== undefined && joinReports(forth, back).state !== "unconfirmed";
  }).length;
}

/** Returns what the two healthy nodes list about each other and about themselves. */
async function healthyNodeValues() {
  const lists = await Promise.all([0, 1].map((by) => listed(sidecarOf(node(by)))));
  return lists.flatMap((states) =>
    states.slice(0, 2).map((listedState) => ({
      name: listedState.node.name,
      reputation: Number(listedState.beacon?.["reputation_score"] || NaN),
      observers: countObservers(listedState, states),
      lossPercent: Number(listedState.beacon?.["packet_loss"] ?? NaN),
      latencyMs: Number(listedState.beacon?.["latency_ms"] ?? NaN),
      isStalled: isTooBusy(listedState),
    })),
  );
}

/**
 * A healthy node fails the test after this many bad polls in a row. That is longer than a busy machine loses packets (a
 * second or two), and shorter than a node stays dead.
 */
const MAX_BAD_POLLS = 8;

/**
 * A dead, starting or cut-off node must not affect the healthy ones. If it did, they would show 25% loss or half their
 * reputation. Their loss may be unknown only while they sign that the machine stalls them.
 */
const looksHealthy = ({
  reputation,
  observers,
  lossPercent,
  latencyMs,
  isStalled,
}: Awaited<ReturnType<typeof healthyNodeValues>>[number]): boolean =>
  observers > 0 && // The two healthy nodes observe each other.
  (Number.isNaN(reputation) ? observers < MIN_OBSERVERS : reputation >= 0.8) &&
  (Number.isNaN(lossPercent) ? isStalled : lossPercent < 10 && latencyMs > 0);

/** Asserts that exactly one allocation runs, on a live node, with no other process beside it. Returns its node. */
async function expectRunsOnce(workload: Workload): Promise<string> {
  const allocations = await nomad<{ ID: string; NodeName: string; ClientStatus: string; DesiredStatus: string }[]>(
    `/v1/job/${workload.id}/allocations`,
  );
  const running = allocations.filter(
    ({ ClientStatus, DesiredStatus }) => ClientStatus === "running" && DesiredStatus === "run",
  );
  expect([workload.name, running.map(({ ID }) => ID)]).toEqual([workload.name, liveAllocations(workload)]);
  expect([workload.name, running]).toEqual([
    workload.name,
    [expect.not.objectContaining({ NodeName: node(doomed).name })],
  ]);
  return running[0]?.NodeName ?? "";
}

/** Asserts that `cluster explain` has a reason for each node that the policy ranks above the workload's node. */
async function expectExplained({ name, id }: Workload, at: string): Promise<void> {
  const {
    kept: {
      signed: { record },
    },
    workload,
  } = await findDecision(
    id,
    { stored: storedRecordsViaSidecar({ address }), workloads: (job) => fetchWorkloadStatuses(job, { address }) },
    [],
  );
  expect({ ...workload, name }).toMatchObject({ name, status: "running", node: at });
  const order = record.candidates.filter(({ status }) => status !== "excluded").map(({ facts }) => facts.node);
  const named = [...(workload?.passedOver ?? []).map(({ node: each }) => each), record.move?.from];
  expect([name, order.slice(0, order.indexOf(at)).filter((each) => !named.includes(each))]).toEqual([name, []]);
}

test(
  `placement under churn, seed ${String(seed)}: every workload runs once on an explained node, and healthy nodes stay unaffected`,
  async () => {
    await eventually(
      async () => {
        const { decision } = await (client as WorkloadClient).spawn(
          { image_ref: "raw_exec:///bin/true", cores: 1, memory: 32, dry_run: true },
          60_000,
        );
        expect((JSON.parse(Buffer.from(decision ?? []).toString()) as { order: unknown[] }).order).toHaveLength(5);
      },
      { timeoutMs: 120_000 },
    );
    const beganMs = Date.now();
    const timeline: string[] = [];
    const note = (text: string): void =>
      void timeline.push(`${((Date.now() - beganMs) / 1_000).toFixed(1)} s: ${text}`);
    const packaged = (name: string) => readFileSync(join("nomad/policies", `${name}.json`));
    const overlap = { allow_overlap: true };
    const workloads = await Promise.all([
      ...["exclusive-1", "exclusive-2", "exclusive-3"].map((name) => spawn(name, {})),
      ...["overlap-1", "overlap-2", "overlap-3"].map((name) => spawn(name, overlap)),
      spawn("balanced", { ...overlap, policy: packaged("balanced") }),
      spawn("high-trust", { ...overlap, policy: packaged("high-trust") }),
      spawn("batch", { ...overlap, batch: true }),
    ]);
    const bound = await spawn("bound", {
      ...overlap,
      policy: policy({ rules: { required_capabilities: ["only-here"] } }),
    });
    note("all are spawned");
    await eventually(
      async () =>
        expect((await healthyNodeValues()).filter((each) => !looksHealthy(each) || !each.reputation)).toEqual([]),
      { timeoutMs: 180_000 },
    );
    note("all nodes have a reputation");

    const watching = new AbortController();
    const lastingDegradations: object[] = [];
    const watched = (async () => {
      for (let inARow = 0; !watching.signal.aborted; await sleep(1_000)) {
        const bad = (await healthyNodeValues()).filter((each) => !looksHealthy(each));
        inARow = bad.length === 0 ? 0 : inARow + 1;
        if (inARow === 1) note(`looks bad: ${JSON.stringify(bad)}`);
        if (inARow === MAX_BAD_POLLS) lastingDegradations.push(...bad);
      }
    })();
    const spawning = (async () => {
      for (const name of ["later-1", "later-2", "later-3"]) {
        await sleep(durationMs / 4);
        workloads.push(await spawn(name, overlap));
        note(`${name} is spawned`);
      }
    })();
    await Promise.all(
      CHURNED_NODES.map(async (index) => {
        const churned = {
          node: node(index),
          namespace: lab.space(index),
          servers: node(0),
          folder: cluster.folder,
        };
        await applyDisruptions(
          churned,
          disruptionsOf(seed, index, durationMs - (index === doomed ? MINUTE_MS : 0)),
          note,
        );
        if (index !== doomed) return;
        killChurnedNode(churned);
        note(`${churned.node.name} dies for good`);
      }),
    );
    await spawning;
    note("the churn is over");
    await sleep(CATCH_UP_MS);
    try {
      await eventually(
        async () => {
          for (const workload of workloads) await expectRunsOnce(workload);
        },
        { timeoutMs: 5 * MINUTE_MS - CATCH_UP_MS, everyMs: 1_000 },
      ).catch(async (error: unknown) => {
        for (const status of await fetchWorkloadStatuses(undefined, { address })) {
          note(`wrong: ${JSON.stringify(status)}`);
          note(`its evaluations: ${JSON.stringify(await nomad(`/v1/job/${status.id}/evaluations`))}`);
        }
        for (const { Name, Status } of await nomad<{ Name: string; Status: string }[]>("/v1/nodes"))
          note(`Nomad's client ${Name} is ${Status}`);
        for (const index of CHURNED_NODES) note(`Nomad's log on ${node(index).name}:\n${node(index).nomad?.tail()}`);
        throw error;
      });
      note("every workload runs once");
      for (const workload of workloads) await expectExplained(workload, await expectRunsOnce(workload));
      await eventually(async () =>
        expect(await fetchWorkloadStatuses(undefined, { address })).toMatchObject([
          { id: bound.id, status: "lost", reason: expect.stringMatching(/ It cannot move yet: ./) as string },
        ]),
      );
      note("all is explained");
      for (const workload of workloads.filter(({ isExclusive }) => isExclusive)) {
        const lives = lifetimesOf(workload);
        const doubled = lives.slice(1).filter(({ from }, i) => !(from > (lives[i]?.to ?? NaN)));
        expect({ name: workload.name, lives, doubled }).toEqual({ name: workload.name, lives, doubled: [] });
      }
      watching.abort();
      await watched;
      expect(lastingDegradations).toEqual([]);
    } finally {
      watching.abort();
      await watched;
      process.stderr.write(`churn from seed ${String(seed)}:\n${timeline.map((line) => `  ${line}\n`).join("")}`);
    }
  },
  durationMs + 15 * MINUTE_MS,
);
