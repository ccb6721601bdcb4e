/**
 * Tests failover across a partition and over a lossy path, in network namespaces with the default timings of Consul and
 * Nomad. An exclusive workload must never have two live allocations, while one with overlap does.
 *
 * Each allocation writes timestamps while it lives. It ignores SIGINT and SIGTERM, so Nomad has to kill it after the
 * kill timeout.
 */
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { listNodes } from "../../../src/api/client/client.js";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { WorkloadClient } from "../../../src/features/pinned-workloads/api/workload-client.js";
import { runCli } from "../../harness/built-cli.js";
import { eventually } from "../../harness/cluster.js";
import { missing, testUnless } from "../../harness/needs.js";
import { whyNoNamespaces } from "../../harness/netns.js";
import { listed, listedNode, metric, sidecarOf } from "../../harness/observe.js";
import { Lab } from "../../harness/lab.js";
import { placementLeader } from "../../harness/readers.js";

const TEST_TIMEOUT_MS = 300_000;
/** node-3 is the cheapest and node-2 the next. node-1 runs the servers and does not place. */
const PRICES = ["0.003", "0.002", "0.001"];
const policy = Buffer.from(
  JSON.stringify({ version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } }),
);

interface Workload {
  id: string;
  /** The ID of the workload's first allocation. */
  first: string;
  node: string;
}

let lab: Lab;
let cluster: LocalCluster;
/** The test reaches the gRPC API of node-2 at this address. */
let address: string;
let client: WorkloadClient | undefined;

const test = testUnless(await whyNoNamespaces());

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3 });
  cluster = await lab.startCluster({
    nomad: true,
    sidecarArgs: (index) => [
      "--measure-interval=1s",
      "--publish-interval-min=2s",
      "--proof-interval=1s",
      "--probe-interval=100ms",
      "--probe-window=4s",
      "--insecure-bind",
      "--stop-on-client-after=25s",
      `--beacon-price=${PRICES[index] ?? ""}`,
      ...(index === 0 ? ["--no-enable-placement"] : []),
    ],
  });
  ({ address, client } = await lab.connect(1));
  mkdirSync(timestampDir());
}, 600_000);

afterAll(() => lab?.end(), 60_000);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;
const allocations = ({ id }: Workload) =>
  nomad<
    {
      ID: string;
      NodeName: string;
      ClientStatus: string;
      ClientDescription: string;
      DesiredDescription: string;
      CreateIndex: number;
    }[]
  >(`/v1/job/${id}/allocations`);
const timestampDir = (): string => join(cluster.folder, "stamps");
/** Returns the timestamps that an allocation wrote, in Unix milliseconds, oldest first. */
const livedAtMs = (allocation: string): number[] =>
  readFileSync(join(timestampDir(), allocation), "utf8").trim().split("\n").map(Number);

async function spawn(more: object): Promise<Workload> {
  const image_ref = `raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent(`trap "" INT TERM; while :; do date +%s%3N >> ${timestampDir()}/$NOMAD_ALLOC_ID; sleep 0.1; done`)}`;
  const {
    id,
    allocation_id: first,
    node: at,
  } = await (client as WorkloadClient).spawn(
    { image_ref, cores: 1, cpu_mhz: 100, memory: 32, policy, ...more },
    60_000,
  );
  return { id: id ?? "", first: first ?? "", node: at ?? "" };
}

test(
  "failover across a partition: exclusive workloads end before their replacements start, others overlap, and one of each remains",
  async () => {
    await eventually(async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3" }), {
      timeoutMs: 60_000,
    });
    await eventually(async () => expect(await placementLeader(node(0).consul)).toMatch(/^node-[23]$/));
    if ((await placementLeader(node(0).consul)) === "node-2") {
      // The placement leader must be on the node that is cut off.
      await sidecarOf(node(1)).stop();
      await eventually(async () => expect(await placementLeader(node(0).consul)).toBe("node-3"));
      await sidecarOf(node(1)).restart();
      await eventually(async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3" }), {
        timeoutMs: 60_000,
      });
    }
    const overlap = await spawn({ allow_overlap: true });
    const isListed = async (allocation: string) =>
      JSON.stringify(await listed(sidecarOf(node(1)))).includes(`"allocation_id":"${allocation}"`);
    await eventually(async () => expect(await isListed(overlap.first)).toBe(true), { timeoutMs: 60_000 });
    // The cut follows at once, because the client's stop timer starts at its newest allocation if that is later than
    // its last heartbeat.
    const exclusive = [await spawn({}), await spawn({})];
    expect([...exclusive, overlap].map((each) => each.node)).toEqual(Array(3).fill("node-3"));
    for (const { first } of exclusive)
      await eventually(() => expect(livedAtMs(first).length).toBeGreaterThan(1), { everyMs: 50 });

    const namespace = lab.space(2);
    await namespace.cut();
    const cutAtMs = Date.now();
    const nextOf = async (workload: Workload): Promise<string> => {
      const [next, ...more] = (await allocations(workload)).filter(({ ID }) => ID !== workload.first);
      expect([next, more]).toMatchObject([{ NodeName: "node-2", ClientStatus: "running" }, []]);
      return next?.ID ?? "";
    };
    const overlapNext = await eventually(() => nextOf(overlap), { timeoutMs: 90_000 });
    const replacedAfterMs = Date.now() - cutAtMs;
    expect(await placementLeader(node(0).consul)).toBe("node-2");
    expect(await isListed(overlap.first)).toBe(true);
    await eventually(async () => expect(await isListed(overlapNext)).toBe(true), { timeoutMs: 60_000 });
    const exclusiveNext: string[] = [];
    for (const each of exclusive) exclusiveNext.push(await eventually(() => nextOf(each), { timeoutMs: 120_000 }));

    await namespace.heal();
    await eventually(
      async () => {
        for (const each of [...exclusive, overlap])
          expect(
            (await allocations(each)).filter(({ ID, ClientStatus }) => ID === each.first && ClientStatus === "running"),
          ).toEqual([]);
      },
      { timeoutMs: 120_000 },
    );
    for (const [job, next] of [
      ...exclusive.map((each, i) => [each, exclusiveNext[i]] as const),
      [overlap, overlapNext] as const,
    ]) {
      expect((await allocations(job)).filter(({ ClientStatus }) => ClientStatus === "running")).toMatchObject([
        { ID: next, NodeName: "node-2" },
      ]);
      expect(await nomad(`/v1/job/${job.id}`)).toMatchObject({ Meta: { ibrl_generation: "2" } });
    }
    // Both nodes run on one machine, so their timestamps are comparable.
    const lived = exclusive.map(({ first }, i) => ({
      oldEndMs: (livedAtMs(first).at(-1) ?? NaN) - cutAtMs,
      newStartMs: (livedAtMs(exclusiveNext[i] ?? "")[0] ?? NaN) - cutAtMs,
    }));
    for (const { oldEndMs, newStartMs } of lived) {
      expect(oldEndMs).toBeGreaterThan(0);
      expect(newStartMs).toBeGreaterThan(oldEndMs);
    }
    const [otherEnd = NaN, otherStart = NaN] = [livedAtMs(overlap.first).at(-1), livedAtMs(overlapNext)[0]];
    expect(otherStart).toBeLessThan(otherEnd);
    process.stderr.write(
      `partition of the mover's own node, ms after the cut: exclusive: ${JSON.stringify(lived)}; overlap: the new one's first ${String(otherStart - cutAtMs)}, seen by ${String(replacedAfterMs)}, the old one's last ${String(otherEnd - cutAtMs)}\n`,
    );

    expect(await metric(sidecarOf(node(1)), "hypercore_ibrl_workload_moves_total", { cause: "node-failed" })).toBe(3);
    for (const [index, of] of [
      [1, overlapNext],
      [2, overlap.first],
    ] as const) {
      const state = { IBRL_STATE_DIR: sidecarOf(node(index)).stateFolder };
      await eventually(
        async () => {
          const { proofs } = JSON.parse((await runCli(["proof", "list", "--json"], state)).stdout) as {
            proofs: { job: string; allocation: string }[];
          };
          expect([index, ...proofs.filter(({ job }) => job === overlap.id)]).toMatchObject([index, { allocation: of }]);
        },
        { timeoutMs: 60_000 },
      );
    }
    for (const { id } of [...exclusive, overlap]) await (client as WorkloadClient).stop(id, 60_000);
  },
  TEST_TIMEOUT_MS,
);

const whyNoWire = missing("cc", "/usr/include/stdio.h") ?? (existsSync("/dev/net/tun") ? null : "needs /dev/net/tun");
const testWithWire = testUnless(whyNoWire ?? (await whyNoNamespaces()));
testWithWire(
  "failover over a path with 30% loss and 500 ms jitter: each workload moves at most once, and no exclusive one runs twice",
  async () => {
    const wire = await lab.space(2).lossyWire({ lossRatio: 0.3, jitterMs: 500 });
    // Time is counted in the ticks of a node with a good path. The ticks of node-3 wait for its servers' responses.
    const tickCount = async () => (await metric(sidecarOf(node(0)), "hypercore_ibrl_sequence")) ?? 0;
    const waitTicks = async (count: number) => {
      const from = await tickCount();
      await eventually(async () => expect(await tickCount()).toBeGreaterThan(from + count), { timeoutMs: 120_000 });
    };
    await waitTicks(10); // By then the loss from inserting the wire is published and has left the probe window.
    // Loss from the earlier partition or from a busy machine must not outweigh the price.
    const ranges = { price_per_gb: { best: 0, worst: 0.003 }, packet_loss: { best: 0, worst: 50 } };
    const nearer = Buffer.from(
      JSON.stringify({
        version: 2,
        name: "nearer",
        mode: "enforce",
        scoring: { price_weight: 0.4, loss_weight: 0.6, ranges },
        rebalance: { min_gain: 0.1, hold_s: 25, cooldown_s: 0, dry_run: false },
      }),
    );
    // The links still contain loss from the earlier partition. A value just below the limit could exceed it again at
    // the next tick.
    for (const each of [policy, nearer, policy, nearer]) {
      await eventually(
        async () => expect(await spawn({ dry_run: true, policy: each })).toMatchObject({ node: "node-3" }),
        { timeoutMs: 120_000 },
      );
      await waitTicks(8);
    }
    // The policy that weighs loss goes first, because among nearly equal nodes it picks the emptier one.
    const near = await spawn({ policy: nearer });
    const all = [await spawn({}), near, await spawn({ allow_overlap: true })] as const;
    expect(all.map((each) => each.node)).toEqual(Array(3).fill("node-3"));
    const moved = async (labels: Record<string, string> = {}) => {
      const counts = await Promise.all(
        [1, 2].map((index) => metric(sidecarOf(node(index)), "hypercore_ibrl_workload_moves_total", labels)),
      );
      return counts.reduce<number>((sum, count) => sum + (count ?? 0), 0);
    };
    const before = await moved();
    // The policy ranks node-3 by the loss on its links, and prefers node-2 from 19 %. The leader checks that every 5 s,
    // so it can miss a short recovery.
    const lossy = { sinceMs: 0, lastMs: -Infinity, longestMs: 0 };
    const lossPercent = async () => {
      const ranked = (await listNodes({ address })).find(({ name }) => name === "node-3");
      if ((ranked?.network?.lossRatio ?? 0) > 0.15) {
        const nowMs = performance.now();
        if (nowMs - lossy.lastMs > 10_000) lossy.sinceMs = nowMs;
        lossy.lastMs = nowMs;
        lossy.longestMs = Math.max(lossy.longestMs, nowMs - lossy.sinceMs);
      }
      return Number((await listedNode(sidecarOf(node(2)), "node-3")).beacon?.["packet_loss"]);
    };

    // The link flaps, and each phase lasts until the node has signed what it measured.
    for (let i = 0; i < 2; i += 1) {
      wire.bad();
      await eventually(async () => expect(await lossPercent()).toBeGreaterThan(10), { timeoutMs: 60_000 });
      wire.clean();
      await eventually(async () => expect(await lossPercent()).toBeLessThan(5), { timeoutMs: 60_000 });
    }
    // A phase usually lasts 5 s. If node-3 needs as long as `hold_s` to sign the loss, a rebalance is correct.
    expect(await moved({ cause: "rebalance" })).toBeLessThanOrEqual(lossy.longestMs < 20_000 ? 0 : 1);

    wire.bad();
    await waitTicks(30);
    wire.clean();
    await eventually(
      async () => {
        expect(await listedNode(sidecarOf(node(1)), "node-3")).toMatchObject({ alive: true });
        for (const each of all)
          expect((await allocations(each)).filter(({ ClientStatus }) => ClientStatus === "running")).toHaveLength(1);
      },
      { timeoutMs: 120_000 },
    );

    for (const each of all) {
      const copies = (await allocations(each)).map((copy) =>
        [copy.NodeName, copy.ClientStatus, copy.ClientDescription, copy.DesiredDescription, copy.CreateIndex].join(
          ", ",
        ),
      );
      expect(copies.length > 2 ? copies : []).toEqual([]);
    }
    const moves = (await moved()) - before;
    expect(moves).toBeLessThanOrEqual(all.length);
    for (const exclusive of all.slice(0, 2)) {
      const copies = (await allocations(exclusive))
        .sort((a, b) => a.CreateIndex - b.CreateIndex)
        .filter(({ ID }) => existsSync(join(timestampDir(), ID)))
        .map(({ ID }) => livedAtMs(ID)); // Allocations without a file never started.
      for (const [index, copy] of copies.slice(1).entries())
        expect(copy[0]).toBeGreaterThan(copies[index]?.at(-1) ?? Infinity);
    }
    process.stderr.write(
      `a bad path, on and off and then for 30 beats: ${String(moves)} moves of ${String(all.length)} workloads\n`,
    );
    for (const { id } of all) await (client as WorkloadClient).stop(id, 60_000);
  },
  TEST_TIMEOUT_MS,
);
