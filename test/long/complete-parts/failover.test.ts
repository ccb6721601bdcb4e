/**
 * Tests failover with the default timings of Consul and Nomad: which sidecar moves a workload, where to, and how often.
 */
import { mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { killNode } from "../../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { listNodes } from "../../../src/api/client/client.js";
import {
  type SpawnResponse,
  type SpawnRequest,
  WorkloadClient,
} from "../../../src/features/pinned-workloads/api/workload-client.js";
import { runCli } from "../../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../../harness/cluster.js";
import { listedNode, sidecarOf } from "../../harness/observe.js";
import { placementLeader } from "../../harness/readers.js";
import { tempDir } from "../../harness/temp-dir.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
const TEST_TIMEOUT_MS = 180_000;
/** The prices of node-1 and node-2, which are above that of node-3. node-1 runs the servers and does not place. */
const PRICES = ["0.003", "0.002"];
const folder = tempDir("ibrl-failover-");
/** Writes node-3's price script. A sidecar runs the script at its start and once a minute. */
const setPriceOfNode3 = (dollars: string): void =>
  writeFileSync(join(folder, "price"), `#!/bin/sh\necho ${dollars}\n`, { mode: 0o755 });
/** The price range is fixed, because one expensive node would otherwise make the other two score the same. */
const policy = Buffer.from(
  JSON.stringify({
    version: 2,
    name: "cheapest",
    mode: "enforce",
    scoring: { price_weight: 1, ranges: { price_per_gb: { best: 0, worst: 0.01 } } },
  }),
);

const MOVED_AS_STOPPED = 'hypercore_ibrl_workload_moves_total{cause="stopped"}';

interface Allocation {
  ID: string;
  NodeName: string;
  ClientStatus: string;
  DesiredStatus: string;
}

let cluster: LocalCluster;
/** Only node-3 is cheap enough for this workload. */
let node3OnlyWorkload: SpawnResponse;
let clients: WorkloadClient[] = [];

beforeAll(async () => {
  setPriceOfNode3("0.001");
  cluster = await startTestCluster({
    nomad: true,
    sidecarArgs: (index) => [
      "--measure-interval=500ms",
      "--publish-interval-min=2s",
      index === 2 ? `--beacon-price-script=${join(folder, "price")}` : `--beacon-price=${PRICES[index] ?? ""}`,
      "--stop-on-client-after=25s",
      ...(index === 0 ? ["--no-enable-placement"] : []),
    ],
  });
  clients = cluster.nodes.map(
    (node, index) =>
      new WorkloadClient(cluster.environment(index)["IBRL_GRPC_ADDR"] ?? "", {
        apiToken: readFileSync(node.sidecar?.apiTokenFile ?? "", "utf8").trim(),
      }),
  );
  await eventually(
    async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3", decisionOrder: 3 }),
    { timeoutMs: 60_000 },
  );
}, START_TIMEOUT_MS);

afterAll(async () => {
  for (const client of clients) client.close();
  await stopTestCluster(cluster);
}, TEST_TIMEOUT_MS);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;
const shell = (source: string): string => `raw_exec:///bin/sh?arg=-c&arg=${encodeURIComponent(source)}`;
const allocations = (jobId: string) => nomad<Allocation[]>(`/v1/job/${jobId}/allocations`);
const running = async (jobId: string) =>
  (await allocations(jobId)).filter(
    ({ ClientStatus, DesiredStatus }) => ClientStatus === "running" && DesiredStatus === "run",
  );

async function spawn(request: SpawnRequest): Promise<SpawnResponse & { decisionOrder: number }> {
  const answer = await (clients[1] as WorkloadClient).spawn(
    { image_ref: shell("sleep 600"), cores: 1, cpu_mhz: 100, memory: 32, policy, ...request },
    60_000,
  );
  const { order } = JSON.parse(Buffer.from(answer.decision ?? []).toString() || "{}") as { order?: unknown[] };
  return { ...answer, decisionOrder: order?.length ?? 0 };
}

async function metric(index: number, name: string): Promise<number> {
  const line = ((await node(index).sidecar?.getText("/metrics")) ?? "")
    .split("\n")
    .find((each) => each.startsWith(`${name} `));
  return Number(line?.split(" ")[1]);
}

/** Makes `wanted` the placement leader, by stopping the other placement sidecar for a while. */
async function makeLeader(wanted: "node-2" | "node-3"): Promise<void> {
  const other = wanted === "node-2" ? 2 : 1;
  if ((await placementLeader(node(0).consul)) !== wanted) {
    const { sidecar } = node(other);
    await sidecar?.stop();
    await eventually(async () => expect(await placementLeader(node(0).consul)).toBe(wanted));
    await sidecar?.start();
    await sidecar?.waitReady();
  }
  await eventually(async () =>
    expect([
      await placementLeader(node(0).consul),
      await metric(3 - other, "hypercore_ibrl_placement_leader"),
      await metric(other, "hypercore_ibrl_placement_leader"),
    ]).toEqual([wanted, 1, 0]),
  );
  await eventually(
    async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3", decisionOrder: 3 }),
    { timeoutMs: 60_000 },
  );
}

test(
  "placement leader: exactly one placement sidecar leads, and the other takes over when it stops",
  async () => {
    await eventually(async () =>
      expect(
        (await metric(1, "hypercore_ibrl_placement_leader")) + (await metric(2, "hypercore_ibrl_placement_leader")),
      ).toBe(1),
    );
    expect(await metric(0, "hypercore_ibrl_placement_leader")).toBeNaN(); // node-1 is not a placement sidecar.
    await makeLeader((await placementLeader(node(0).consul)) === "node-3" ? "node-2" : "node-3");
  },
  TEST_TIMEOUT_MS,
);

test(
  "failover: moves a workload that fails on a live node to the next best node",
  async () => {
    const flag = join(cluster.folder, "fail");
    const {
      id = "",
      allocation_id: old = "",
      node: at,
    } = await spawn({
      image_ref: shell(`while [ "$(cat ${flag})" != "$NOMAD_ALLOC_ID" ]; do sleep 0.2; done; exit 3`),
      request_id: "failing",
    });
    expect(at).toBe("node-3");
    writeFileSync(flag, old ?? "");
    await eventually(async () => expect(await running(id ?? "")).toMatchObject([{ NodeName: "node-2" }]), {
      timeoutMs: 60_000,
    });
    expect(await nomad(`/v1/job/${id ?? ""}`)).toMatchObject({
      Meta: { ibrl_generation: "2", ibrl_placed: expect.stringContaining('"tried":["node-3"]') as string },
    });
    await (clients[1] as WorkloadClient).stop(id ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "failover: a workload that keeps failing everywhere is counted and logged once as stuck, and stays until it is spawned again",
  async () => {
    const stuck = async (state: string) => {
      const counts = await Promise.all(
        [1, 2].map((index) => metric(index, `hypercore_ibrl_workloads_stuck{state="${state}"}`)),
      );
      return counts.filter((count) => !Number.isNaN(count));
    };
    const errors = (id: string) =>
      [1, 2]
        .flatMap((index) => readFileSync(node(index).sidecar?.logFile ?? "", "utf8").split("\n"))
        .filter((line) => line.includes(id) && line.includes("workload is stuck"));
    const fixedFlag = join(cluster.folder, "cured");
    const request = {
      image_ref: shell(`[ -e ${fixedFlag} ] && exec sleep 600; sleep 2; exit 7`),
      request_id: "fails-everywhere",
    };
    const spawned = await spawn(request);
    const id = spawned.id ?? "";
    type Job = { Meta: { ibrl_placed: string; ibrl_generation: string }; JobModifyIndex: number };
    const job = () => nomad<Job>(`/v1/job/${id}`);
    expect(spawned.node).toBe("node-3");

    // The workload is tried once on each node, and is left on the last one.
    await eventually(async () => expect(await stuck("no-node")).toEqual([1]), { timeoutMs: 90_000 });
    const failedOn = async () =>
      (await allocations(id))
        .filter(({ ClientStatus }) => ClientStatus === "failed")
        .map(({ NodeName }) => NodeName)
        .sort();
    expect(await failedOn()).toEqual(["node-1", "node-2", "node-3"]);
    expect((await job()).Meta.ibrl_generation).toBe("3");
    expect(errors(id)).toMatchObject([
      expect.stringMatching(
        /it failed on every node.*"node-3","node-2","node-1"|"node-3","node-2","node-1".*it failed on every node/,
      ),
    ]);

    // With more nodes it would be moved five times. The leader knows that count only from the job's meta, so the test
    // sets it there.
    const {
      Meta: { ibrl_placed: placed, ...meta },
      ...rest
    } = await job();
    const often = JSON.stringify({ ...(JSON.parse(placed) as object), moves: 5, tried: [] });
    const changed = await node(0).nomad?.request(`/v1/job/${id}`, {
      method: "POST",
      body: JSON.stringify({ Job: { ...rest, Meta: { ...meta, ibrl_placed: often } } }),
    });
    expect(changed?.status).toBe(200);
    // The update starts the workload again, and Nomad restarts the task before it gives up.
    await eventually(
      async () =>
        expect((await allocations(id)).map(({ ClientStatus }) => ClientStatus)).toEqual([
          "failed",
          "failed",
          "failed",
          "failed",
        ]),
      { timeoutMs: 60_000 },
    );
    await eventually(async () => expect([await stuck("moved-too-often"), await stuck("no-node")]).toEqual([[1], [0]]), {
      timeoutMs: 60_000,
    });
    expect(errors(id).filter((line) => line.includes("moved too often"))).toHaveLength(1);
    const [index, ran] = [(await job()).JobModifyIndex, (await allocations(id)).length];
    const startSequence = await metric(1, "hypercore_ibrl_sequence");
    // The leader polls at least five times meanwhile.
    await eventually(async () =>
      expect(await metric(1, "hypercore_ibrl_sequence")).toBeGreaterThan(startSequence + 10),
    );
    expect([(await job()).JobModifyIndex, (await allocations(id)).length, errors(id).length]).toEqual([index, ran, 2]);

    writeFileSync(fixedFlag, "");
    const respawned = await spawn(request);
    expect(respawned).toMatchObject({ id, status: "running" });
    await eventually(async () =>
      expect([await running(id), await stuck("moved-too-often")]).toMatchObject([
        [{ ID: respawned.allocation_id }],
        [0],
      ]),
    );
    expect(JSON.parse((await job()).Meta.ibrl_placed)).toMatchObject({ moves: 0 });
    await (clients[1] as WorkloadClient).stop(id, 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "policy moves: a violation beyond the grace period or a rebalance moves a workload with an explanation, and a flapping price does not",
  async () => {
    await makeLeader("node-2");
    const limited = (grace: object) =>
      Buffer.from(
        JSON.stringify({ ...(JSON.parse(policy.toString()) as object), rules: { max_price_per_gb: 0.0025 }, ...grace }),
      );
    const moved = await spawn({ policy: limited({ grace_s: 2 }) });
    // The workloads that must stay allow overlap. Before Nomad 1.10.2, each exclusive workload makes the later ones on
    // its node wait longer (client-stops.ts).
    const patient = await spawn({ policy: limited({ grace_s: 86_400 }), allow_overlap: true });
    const indifferent = await spawn({ allow_overlap: true });
    const rebalance = (more: object) =>
      Buffer.from(
        JSON.stringify({
          ...(JSON.parse(policy.toString()) as object),
          rebalance: { min_gain: 0.5, hold_s: 2, cooldown_s: 0, ...more },
        }),
      );
    const improved = await spawn({ policy: rebalance({ dry_run: false }) });
    const planned = await spawn({ policy: rebalance({}), allow_overlap: true });
    const id = moved.id ?? "";
    expect([moved, patient, indifferent, improved, planned].map((each) => each.node)).toEqual(Array(5).fill("node-3"));
    const restartWithPrice = async (dollars: string) => {
      const { sidecar } = node(2);
      await sidecar?.stop();
      setPriceOfNode3(dollars);
      await sidecar?.start();
      await sidecar?.waitReady();
      await eventually(async () =>
        expect((await listedNode(sidecarOf(node(1)), "node-3")).beacon).toMatchObject({
          price_per_gb: Number(dollars),
        }),
      );
    };
    await restartWithPrice("0.5");
    await eventually(async () => expect(await running(id)).toMatchObject([{ NodeName: "node-2" }]), {
      timeoutMs: 60_000,
    });

    await eventually(async () => expect(await running(improved.id ?? "")).toMatchObject([{ NodeName: "node-2" }]), {
      timeoutMs: 60_000,
    });
    await eventually(() =>
      expect(readFileSync(node(1).sidecar?.logFile ?? "", "utf8")).toMatch(
        new RegExp(`"job":"${planned.id ?? ""}","from":"node-3","to":"node-2","gain":0\\.8.*dry run`),
      ),
    );

    type Times = { ID: string; TaskStates: Record<string, { StartedAt: string; FinishedAt: string }> };
    const tasks = async (allocation: string) =>
      Object.values((await nomad<Times>(`/v1/allocation/${allocation}`)).TaskStates);
    const [{ ID: second = "" } = {}] = await running(id);
    const [[first], [next]] = [await tasks(moved.allocation_id ?? ""), await tasks(second)];
    expect(Date.parse(first?.FinishedAt ?? "")).toBeLessThanOrEqual(Date.parse(next?.StartedAt ?? ""));
    expect(await metric(1, 'hypercore_ibrl_workload_moves_total{cause="policy"}')).toBe(1);
    expect(await metric(1, 'hypercore_ibrl_workload_moves_total{cause="rebalance"}')).toBe(1);
    // While the price flaps, no workload moves in either direction.
    await restartWithPrice("0.001");
    await eventually(async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3" }));
    const unmoved = await spawn({ policy: rebalance({ dry_run: false, hold_s: 60 }), allow_overlap: true });
    expect(unmoved.node).toBe("node-3");
    for (const dollars of ["0.5", "0.001", "0.5"]) await restartWithPrice(dollars);
    expect([await running(id), await running(improved.id ?? "")]).toMatchObject([
      [{ ID: second }],
      [{ NodeName: "node-2" }],
    ]);
    expect(
      (await metric(1, 'hypercore_ibrl_workload_moves_total{cause="policy"}')) +
        (await metric(1, 'hypercore_ibrl_workload_moves_total{cause="rebalance"}')),
    ).toBe(2);
    expect(
      readFileSync(node(1).sidecar?.logFile ?? "", "utf8")
        .split("\n")
        .filter((line) => line.includes(planned.id ?? "") && line.includes("dry run")),
    ).toHaveLength(1);
    for (const stays of [patient, indifferent, planned, unmoved])
      expect(await running(stays.id ?? "")).toMatchObject([{ ID: stays.allocation_id }]);

    // `cluster explain` reads the signed node records, which lag behind the move.
    const explain = async (job: string, why: string) =>
      eventually(async () => {
        const { stdout } = await runCli(["cluster", "explain", job, "--verbose"], cluster.environment(1));
        expect(stdout).toContain(`\n  moved     away from node-3: ${why}`);
        return stdout;
      });
    await explain(improved.id ?? "", "another node stayed better");
    const explained = await explain(id, "the node broke the policy for ");
    expect(explained).toMatch(/ s: max_price_per_gb: \$0\.5\/GB > \$0\.0025\/GB\n/);
    expect(explained).toContain("  replay    the same result\n");
    expect(explained).toMatch(/\n1\. node-2: eligible/);
    for (const { id: each } of [moved, patient, indifferent, improved, planned, unmoved])
      await (clients[1] as WorkloadClient).stop(each ?? "", 60_000);
    await restartWithPrice("0.001");
    await eventually(
      async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3", decisionOrder: 3 }),
      { timeoutMs: 60_000 },
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "failover: a drained node's workload ends gracefully and moves, and the node gets work again after the drain",
  async () => {
    const stopped = async () => (await metric(1, MOVED_AS_STOPPED)) + (await metric(2, MOVED_AS_STOPPED));
    const before = await stopped();
    const spawned = await spawn({});
    const [id, old] = [spawned.id ?? "", spawned.allocation_id ?? ""];
    expect(spawned.node).toBe("node-3");
    const [{ ID: nodeId = "" } = {}] = (await nomad<{ ID: string; Name: string }[]>("/v1/nodes")).filter(
      ({ Name }) => Name === "node-3",
    );
    const drain = async (change: object) =>
      (await node(0).nomad?.request(`/v1/node/${nodeId}/drain`, { method: "POST", body: JSON.stringify(change) }))
        ?.status;
    expect(await drain({ DrainSpec: { Deadline: 3_600_000_000_000 } })).toBe(200);
    await eventually(async () => expect(await running(id)).toMatchObject([{ NodeName: "node-2" }]), {
      timeoutMs: 90_000,
    });
    expect((await allocations(id)).find(({ ID }) => ID === old)).toMatchObject({ ClientStatus: "complete" });
    expect(await stopped()).toBe(before + 1);
    await (clients[1] as WorkloadClient).stop(id, 60_000);
    expect(await drain({ DrainSpec: null, MarkEligible: true })).toBe(200);
    await eventually(
      async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3", decisionOrder: 3 }),
      { timeoutMs: 60_000 },
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "failover: while a node is cut off, a workload with overlap has a second allocation, and an exclusive one stays",
  async () => {
    const heartbeatDir = join(cluster.folder, "beats");
    mkdirSync(heartbeatDir);
    const lastHeartbeatMs = (allocation: string): number =>
      statSync(join(heartbeatDir, allocation), { throwIfNoEntry: false })?.mtimeMs ?? 0;
    const image = shell(`while :; do touch ${heartbeatDir}/$NOMAD_ALLOC_ID; sleep 0.2; done`);
    const [overlap, exclusive] = [
      await spawn({ image_ref: image, allow_overlap: true }),
      await spawn({ image_ref: image }),
    ];
    const [overlapId, old, stays] = [overlap.id ?? "", overlap.allocation_id ?? "", exclusive.allocation_id ?? ""];
    expect([overlap.node, exclusive.node]).toEqual(["node-3", "node-3"]);
    // Both workloads must be in node-3's signed record, which is all that the others know of it while it is cut off.
    const listed = async (id: string) =>
      (await listNodes({ address: cluster.environment(1)["IBRL_GRPC_ADDR"] ?? "" }))
        .flatMap(({ state }) => state?.record.workloads ?? [])
        .filter(({ job }) => job === id)
        .map((each) => each.id)
        .sort();
    await eventually(async () => expect(await listed(overlapId)).toEqual([old]));
    await eventually(async () => expect(await listed(exclusive.id ?? "")).toEqual([stays]));

    for (const agent of [node(2).consul, node(2).nomad]) agent?.pause();
    let second = "";
    try {
      // The agents are paused while the workloads keep running, which no other node can know.
      second = await eventually(
        async () => {
          const [only, ...more] = (await running(overlapId)).filter(({ ID }) => ID !== old);
          expect([only?.NodeName, more]).toEqual(["node-2", []]);
          return only?.ID ?? "";
        },
        { timeoutMs: 60_000 },
      );
      const before = lastHeartbeatMs(old);
      await eventually(() =>
        expect([lastHeartbeatMs(old) > before, lastHeartbeatMs(second) > 0]).toEqual([true, true]),
      );
      await eventually(async () => expect(await listed(overlapId)).toEqual([old, second].sort()));
    } finally {
      for (const agent of [node(2).consul, node(2).nomad]) agent?.resume();
    }
    await eventually(
      async () =>
        expect((await allocations(overlapId)).find(({ ID }) => ID === old)).toMatchObject({ ClientStatus: "complete" }),
      { timeoutMs: 60_000 },
    );
    await eventually(async () => expect(await listed(overlapId)).toEqual([second]), { timeoutMs: 60_000 });
    expect((await allocations(overlapId)).map(({ ID }) => ID).sort()).toEqual([old, second].sort());
    // On a very slow machine Nomad may have marked the node as down meanwhile, and then a move is correct.
    const [{ ID: nodeId = "" } = {}] = (await nomad<{ ID: string; Name: string }[]>("/v1/nodes")).filter(
      ({ Name }) => Name === "node-3",
    );
    const { Events } = await nomad<{ Events: { Message: string }[] }>(`/v1/node/${nodeId}`);
    if (!Events.some(({ Message }) => Message.includes("missed"))) {
      expect(await allocations(exclusive.id ?? "")).toMatchObject([{ ID: stays, ClientStatus: "running" }]);
    }
    for (const { id } of [overlap, exclusive]) await (clients[1] as WorkloadClient).stop(id ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

test("failover: if the leader's node is killed, each workload moves once, with overlap on Consul's status and exclusive on Nomad's", async () => {
  await makeLeader("node-3");
  const [overlap, exclusive] = [
    await spawn({ allow_overlap: true, request_id: "overlap" }),
    await spawn({ request_id: "exclusive" }),
  ];
  const onlyNode3 = (more: object) =>
    Buffer.from(
      JSON.stringify({
        version: 2,
        name: "only-node-3",
        mode: "enforce",
        rules: { max_price_per_gb: 0.0015 },
        ...more,
      }),
    );
  const limited = await spawn({ policy: onlyNode3({}), allow_overlap: true });
  node3OnlyWorkload = await spawn({ policy: onlyNode3({ move: ["max_price_per_gb"] }), allow_overlap: true });
  expect([overlap, exclusive, limited, node3OnlyWorkload].map((answer) => answer.node)).toEqual([
    "node-3",
    "node-3",
    "node-3",
    "node-3",
  ]);
  const killedAtMs = Date.now();
  killNode(join(cluster.folder, "node-3"), TEST_FOLDER_PREFIX);

  const replaced = async ({ id = "", allocation_id: old }: SpawnResponse) => {
    expect((await running(id ?? "")).filter(({ ID }) => ID !== old)).toMatchObject([{ NodeName: "node-2" }]);
    return Date.now() - killedAtMs;
  };
  const overlapMs = await eventually(() => replaced(overlap), { timeoutMs: 60_000 });
  // Its limit becomes a preference, because no remaining node meets it.
  await eventually(() => replaced(limited), { timeoutMs: 60_000 });
  const exclusiveMs = await eventually(() => replaced(exclusive), { timeoutMs: 150_000 });
  const nodes = await nomad<{ ID: string; Name: string; Status: string }[]>("/v1/nodes");
  const [{ ID: nodeId = "" } = {}] = nodes.filter(({ Name, Status }) => Name === "node-3" && Status === "down");
  const { StatusUpdatedAt } = await nomad<{ StatusUpdatedAt: number }>(`/v1/node/${nodeId}`);
  process.stderr.write(
    `failover, ms after the kill: overlap ${String(overlapMs)}, exclusive ${String(exclusiveMs)}; Nomad's word, to the second, ${String(StatusUpdatedAt * 1_000 - killedAtMs)}\n`,
  );

  expect(await placementLeader(node(0).consul)).toBe("node-2");
  for (const { id = "", allocation_id: old } of [overlap, exclusive]) {
    expect(await nomad(`/v1/job/${id ?? ""}`)).toMatchObject({
      Meta: { ibrl_generation: "2" },
      Constraints: [{ RTarget: nodes.find(({ Name }) => Name === "node-2")?.ID }],
      TaskGroups: [{ Name: "work-2" }],
    });
    expect((await allocations(id ?? "")).filter(({ ID }) => ID !== old)).toHaveLength(1);
  }
  // The same request returns the workload on its new node.
  expect(await spawn({ allow_overlap: true, request_id: "overlap" })).toMatchObject({ id: overlap.id, node: "node-2" });
  expect(await metric(1, 'hypercore_ibrl_workload_moves_total{cause="node-failed"}')).toBeGreaterThanOrEqual(2);
}, 300_000);

test(
  "failover: a dead node that was purged from Nomad does not block other workloads' moves",
  async () => {
    // This workload may run only on node-3, even after a failure. The previous test killed that node.
    const stays = node3OnlyWorkload.id ?? "";
    const nodes = await nomad<{ ID: string; Name: string }[]>("/v1/nodes");
    const purged = await node(0).nomad?.request(
      `/v1/node/${nodes.find(({ Name }) => Name === "node-3")?.ID ?? ""}/purge`,
      { method: "PUT" },
    );
    expect(purged?.status).toBe(200);
    expect(await allocations(stays)).toMatchObject([{ ID: node3OnlyWorkload.allocation_id, ClientStatus: "lost" }]);

    const flag = join(cluster.folder, "fail-after-purge");
    const {
      id = "",
      allocation_id: old = "",
      node: at,
    } = await spawn({
      image_ref: shell(`while [ "$(cat ${flag})" != "$NOMAD_ALLOC_ID" ]; do sleep 0.2; done; exit 3`),
    });
    expect(at).toBe("node-2");
    writeFileSync(flag, old ?? "");
    await eventually(async () => expect(await running(id ?? "")).toMatchObject([{ NodeName: "node-1" }]), {
      timeoutMs: 60_000,
    });
  },
  TEST_TIMEOUT_MS,
);
