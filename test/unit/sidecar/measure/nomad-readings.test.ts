/** These tests cover the readings that come from Nomad: the local node, its workloads and the queue depth. */
import {
  type AllocationUsage,
  type NomadAgentSelf,
  type NodeAllocation,
  type NomadApi,
  NomadError,
  type NomadNode,
} from "../../../../src/agents/nomad/api.js";
import { type AgentSelf, ConsulError } from "../../../../src/agents/consul/api.js";
import {
  type LocalNomadApi,
  type LocalNodeNames,
  readLocalNomad,
  CachingNomad,
} from "../../../../src/sidecar/measure/local-nomad.js";
import {
  queueDepthOf,
  sampleSerfBacklog,
  workloadsOf,
  reservationsOf,
} from "../../../../src/sidecar/measure/workloads.js";
import { measured, awaitReading, unmeasured } from "../../../../src/sidecar/measure/reading.js";
import { jobAllocation } from "../../../harness/workload-parts.js";

const CLIENT: NomadAgentSelf = { isClient: true, nodeId: "n1", heldAllocations: 0, aclEnabled: false };
const HERE: LocalNodeNames = { consulNode: "web-1", hostname: "host-1" };

function allocation(id: string, clientStatus: string, desiredStatus = "run"): NodeAllocation {
  const atMs = 1_700_000_000_000;
  const place = { jobId: "job", nodeId: "n1", nodeName: "nomad-1", taskGroup: "group" };
  return {
    ...jobAllocation({ id, ...place, clientStatus, desiredStatus, createdAtMs: atMs, modifiedAtMs: atMs }),
    modifyIndex: 1,
    jobHash: "",
    source: undefined,
    reservedKbit: 0,
    network: { parentJob: undefined, mode: "host", tasks: [] },
    drivers: [],
    endpoints: [],
    dynamicPorts: [],
  };
}

function node(attributes: Record<string, string>): NomadNode {
  return {
    id: "n1",
    name: "nomad-1",
    status: "ready",
    drivers: new Map(),
    meta: new Map(),
    attributes: new Map(Object.entries(attributes)),
    eligible: true,
    statusChangedAtMs: 0,
    index: "1",
  };
}

function nomad(parts: { self?: NomadAgentSelf; node?: NomadNode; allocations?: NodeAllocation[] }): NomadApi {
  const answer = <T>(operation: string, value: T | undefined): Promise<T> =>
    value === undefined
      ? Promise.reject(new NomadError("permission", operation, `${operation} refused`))
      : Promise.resolve(value);
  return {
    self: () => answer("self", parts.self),
    node: () => answer("node", parts.node),
    allocations: () =>
      answer("allocations", parts.allocations && { value: parts.allocations, index: "1", skipped: 0, sizeBytes: 0 }),
    usage: () => answer<AllocationUsage>("usage", undefined),
  };
}

describe("readLocalNomad", () => {
  test.each<[string, Record<string, string>, LocalNodeNames, boolean]>([
    ["names our Consul node", { "unique.consul.name": "web-1", "unique.hostname": "else" }, HERE, true],
    [
      "names another Consul node on this very host",
      { "unique.consul.name": "web-2", "unique.hostname": "host-1" },
      HERE,
      false,
    ],
    ["names none and has our host name", { "unique.hostname": "host-1" }, HERE, true],
    ["names none and has another host name", { "unique.hostname": "host-2" }, HERE, false],
    ["says nothing", {}, HERE, false],
    [
      "names one while we have no Consul, on our host",
      { "unique.consul.name": "web-1", "unique.hostname": "host-1" },
      { hostname: "host-1" },
      true,
    ],
    [
      "names one while we have no Consul, on another",
      { "unique.consul.name": "web-1", "unique.hostname": "x" },
      { hostname: "host-1" },
      false,
    ],
  ])("decides whether a Nomad node is this one if it %s", async (_, attributes, identity, ours) => {
    const local = await readLocalNomad(nomad({ self: CLIENT, node: node(attributes), allocations: [] }), identity);
    expect(local.node.value?.id).toBe(ours ? "n1" : undefined);
    expect(local.node.reason).toBe(ours ? undefined : "nomad-other-node");
    expect(local.allocations).toEqual(ours ? { value: [] } : local.node);
  });

  const OURS = node({ "unique.consul.name": "web-1" });

  test("is unmeasured if the agent is only a server", async () => {
    const local = await readLocalNomad(nomad({ self: { isClient: false, aclEnabled: false } }), HERE);
    expect([local.node.reason, local.allocations.reason]).toEqual(["nomad-not-a-client", "nomad-not-a-client"]);
  });

  test.each([
    [{}, "nomad-permission", "nomad-permission"],
    [{ self: CLIENT }, "nomad-permission", "nomad-permission"],
    [{ self: CLIENT, node: OURS }, undefined, "nomad-permission"],
  ])(
    "leaves only the readings unmeasured that depend on a refused call (%#)",
    async (parts, nodeReason, allocationsReason) => {
      const local = await readLocalNomad(nomad(parts), HERE);
      expect([local.node.reason, local.allocations.reason]).toEqual([nodeReason, allocationsReason]);
    },
  );

  test.each([
    ["with ACLs, fewer shown than held", true, 2, 1, "nomad-allocations-hidden"],
    ["with ACLs, all shown", true, 1, 1, undefined],
    ["with ACLs, more than the client still holds", true, 0, 1, undefined],
    ["without ACLs nothing is hidden: the servers have collected one already", false, 2, 1, undefined],
  ])("detects hidden allocations: %s", async (_, aclEnabled, heldAllocations, shown, reason) => {
    const allocations = Array.from({ length: shown }, (__, i) => allocation(String(i), "running"));
    const local = await readLocalNomad(
      nomad({ self: { ...CLIENT, aclEnabled, heldAllocations }, node: OURS, allocations }),
      HERE,
    );
    expect(local.allocations.reason).toBe(reason);
  });
});

describe("CachingNomad", () => {
  function fixture(usesTaskApi = false) {
    const world = { held: 0, listed: 0, isDown: false, nowMs: 0, nodeReads: 0, selfReads: 0 };
    const unlessDown = async <T>(value: T) => {
      if (world.isDown) throw new NomadError("unreachable", "call", "connect ECONNREFUSED");
      return value;
    };
    const listed = () => Array.from({ length: world.listed }, (_, i) => allocation(String(i), "running"));
    const calls: LocalNomadApi = {
      allocations: async (id) => unlessDown(await nomad({ allocations: listed() }).allocations(id)),
      self: () => (world.selfReads++, unlessDown({ ...CLIENT, aclEnabled: true, heldAllocations: world.held })),
      node: async () => (world.nodeReads++, node({ "unique.consul.name": "web-1" })),
    };
    const clock = { monoMs: () => world.nowMs, sleep: () => new Promise<void>(() => {}) };
    const caching = new CachingNomad(calls, clock, usesTaskApi);
    return { world, read: () => readLocalNomad(caching, HERE) };
  }

  test("reads the node from the servers once", async () => {
    const { world, read } = fixture();
    for (; world.nowMs < 60_000; world.nowMs += 5_000) expect((await read()).node.value?.id).toBe("n1");
    expect(world.nodeReads).toBe(1);
  });

  test("asks through a task's socket once a minute, but at once after a garbage collection or a failure", async () => {
    const { world, read } = fixture(true);
    world.held = world.listed = 3;
    for (; world.nowMs < 150_000; world.nowMs += 5_000) await read();
    expect(world.selfReads).toBe(3);
    world.held = world.listed = 1;
    expect((await read()).allocations.value).toHaveLength(1);
    world.isDown = true;
    expect((await read()).node.value).toBeUndefined();
  });

  test("takes a new allocation for hidden only after the list has had time to show it", async () => {
    const { world, read } = fixture();
    await read();
    world.held = 1;
    for (; world.nowMs <= 15_000; world.nowMs += 5_000) expect((await read()).allocations).toEqual({ value: [] });
    expect((await read()).allocations.reason).toBe("nomad-allocations-hidden");
  });
});

describe("workloadsOf", () => {
  test("returns the running and queued allocations, sorted by ID", () => {
    const all = [
      allocation("e", "running"),
      allocation("d", "running", "stop"),
      allocation("c", "pending"),
      allocation("b", "pending", "stop"),
      ...["complete", "failed", "lost", "unknown"].map((status) => allocation(`a-${status}`, status)),
    ];
    expect(workloadsOf(measured(all)).value?.map(({ id, status }) => [id, status])).toEqual([
      ["c", "pending"],
      ["d", "running"],
      ["e", "running"],
    ]);
    expect(workloadsOf(measured([allocation("e", "running")])).value).toEqual([
      {
        id: "e",
        job: "job",
        namespace: "default",
        taskGroup: "group",
        status: "running",
        createdAtMs: 1_700_000_000_000,
      },
    ]);
  });

  test("distinguishes no workloads from no Nomad", () => {
    expect(workloadsOf(measured([]))).toEqual({ value: [] });
    expect(workloadsOf(unmeasured("nomad-unreachable"))).toEqual({ value: undefined, reason: "nomad-unreachable" });
  });
});

describe("queueDepthOf", () => {
  const none = measured<never[]>([]);
  const gone = unmeasured("nomad-unreachable");
  const agent = measured({ serfQueues: { intent: 1, event: 20, query: 300 } });

  test("adds Nomad's waiting work to Serf's queues", () => {
    const waiting = measured([
      allocation("a", "pending"),
      allocation("b", "pending", "stop"),
      allocation("c", "running"),
    ]);
    expect(queueDepthOf(agent, { allocations: waiting })).toEqual({
      value: { total: 322, serf: 321, nomadWaiting: 1 },
    });
    expect(queueDepthOf(agent, { allocations: none })).toEqual({
      value: { total: 321, serf: 321, nomadWaiting: 0 },
    });
  });

  test("counts only Serf's queues without Nomad", () => {
    expect(queueDepthOf(agent, { allocations: gone })).toEqual({ value: { total: 321, serf: 321 } });
  });

  test("counts a lasting Serf backlog, but not an event that is gone half a second later", async () => {
    const agentAt = (event: number) => ({ serfQueues: { intent: 0, event, query: 0 } }) as AgentSelf;
    const readsOf = async (eventsAt: (ms: number) => number) => {
      let nowMs = 0;
      const clock = { sleep: async (ms: number) => void (nowMs += ms) };
      return sampleSerfBacklog(agentAt(eventsAt(0)), async () => agentAt(eventsAt(nowMs)), clock);
    };
    expect(await readsOf((ms) => (ms < 500 ? 2 : 0))).toEqual({ intent: 0, event: 0, query: 0 });
    expect(await readsOf((ms) => 900 - ms)).toMatchObject({ event: 100 });
    const gone = async () => Promise.reject(new Error("no Consul agent answers"));
    expect(await sampleSerfBacklog(agentAt(3), gone, { sleep: async () => {} })).toMatchObject({ event: 3 });
  });

  test("is unmeasured without Consul, whatever Nomad has queued", () => {
    expect(
      queueDepthOf(unmeasured("consul-unreachable"), {
        allocations: measured([allocation("a", "pending")]),
      }),
    ).toEqual({
      value: undefined,
      reason: "consul-unreachable",
    });
  });
});

describe("awaitReading", () => {
  test.each([
    [new ConsulError("no-leader", "x", "why"), "consul-no-leader"],
    [new NomadError("timeout", "x", "why"), "nomad-timeout"],
  ])("turns a failed call into a reason: %s", async (error, reason) => {
    expect(await awaitReading(Promise.reject(error))).toEqual({ value: undefined, reason, detail: "why" });
  });

  test.each([new NomadError("aborted", "x", "why"), new ConsulError("aborted", "x", "why"), new TypeError("a bug")])(
    "rejects for an aborted call or an unexpected error: %s",
    async (error) => {
      await expect(awaitReading(Promise.reject(error))).rejects.toBe(error);
    },
  );
});

describe("reservationsOf", () => {
  test("returns the reserved bandwidth of running and queued allocations only", () => {
    const reserving = ["running", "pending", "complete"].map((status) => ({
      ...allocation(status, status),
      reservedKbit: 2_500,
    }));
    const { value } = reservationsOf(measured([...reserving, allocation("unreserved", "running")]));
    expect(Object.fromEntries(value ?? [])).toEqual({ running: 2_500, pending: 2_500 });
  });

  test("is unknown, not empty, if the allocations are unknown", () => {
    expect(reservationsOf(unmeasured("nomad-unreachable"))).toEqual(unmeasured("nomad-unreachable"));
  });
});
