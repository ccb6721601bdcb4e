/** Whose Nomad it is, what waits and runs on this node, and that unknown stays unknown. */
import {
  type AllocationUsage,
  type NomadAgentSelf,
  type NodeAllocation,
  type NomadApi,
  NomadError,
  type NomadEvaluation,
  type NomadNode,
} from "../../../../src/agents/nomad/api.js";
import { type AgentSelf, ConsulError } from "../../../../src/agents/consul/api.js";
import {
  type LocalNomadApi,
  type LocalIdentity,
  readLocalNomad,
  CachingNomad,
} from "../../../../src/sidecar/measure/local-nomad.js";
import { queueDepthOf, sampleSerfBacklog, workloadsOf } from "../../../../src/sidecar/measure/workloads.js";
import { measured, readingOf, unmeasured } from "../../../../src/sidecar/measure/reading.js";

const CLIENT: NomadAgentSelf = { isClient: true, nodeId: "n1", heldAllocations: 0, aclEnabled: false };
const HERE: LocalIdentity = { consulNode: "web-1", hostname: "host-1" };

function allocation(id: string, clientStatus: string, desiredStatus = "run"): NodeAllocation {
  return {
    id,
    jobId: "job",
    namespace: "default",
    nodeId: "n1",
    nodeName: "nomad-1",
    taskGroup: "group",
    jobVersion: 0,
    clientStatus,
    desiredStatus,
    createdAtMs: 1_700_000_000_000,
    modifiedAtMs: 1_700_000_000_000,
    tasks: new Map(),
    job: {},
    drivers: [],
    meta: new Map(),
    endpoints: [],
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

function nomad(parts: {
  self?: NomadAgentSelf;
  node?: NomadNode;
  allocations?: NodeAllocation[];
  evaluations?: NomadEvaluation[];
}): NomadApi {
  const answer = <T>(operation: string, value: T | undefined): Promise<T> =>
    value === undefined
      ? Promise.reject(new NomadError("permission", operation, `${operation} refused`))
      : Promise.resolve(value);
  return {
    self: () => answer("self", parts.self),
    node: () => answer("node", parts.node),
    allocations: () => answer("allocations", parts.allocations && { value: parts.allocations, index: "1" }),
    usage: () => answer<AllocationUsage>("usage", undefined),
    waitingEvaluations: () => answer("waitingEvaluations", parts.evaluations),
  };
}

describe("the local Nomad", () => {
  test.each<[string, Record<string, string>, LocalIdentity, boolean]>([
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
  ])("%s", async (_, attributes, identity, ours) => {
    const local = await readLocalNomad(nomad({ self: CLIENT, node: node(attributes), allocations: [] }), identity);
    expect(local.node.value?.id).toBe(ours ? "n1" : undefined);
    expect(local.node.reason).toBe(ours ? undefined : "nomad-other-node");
    expect(local.allocations).toEqual(ours ? { value: [] } : local.node);
    expect(local.evaluations.reason).toBe(ours ? "nomad-permission" : "nomad-other-node");
  });

  const OURS = node({ "unique.consul.name": "web-1" });

  test("is unmeasured where the agent is a server only", async () => {
    const local = await readLocalNomad(nomad({ self: { isClient: false, aclEnabled: false } }), HERE);
    expect([local.node.reason, local.allocations.reason]).toEqual(["nomad-not-a-client", "nomad-not-a-client"]);
  });

  test.each([
    [{}, "nomad-permission", "nomad-permission"],
    [{ self: CLIENT }, "nomad-permission", "nomad-permission"],
    [{ self: CLIENT, node: OURS }, undefined, "nomad-permission"],
  ])("a refused call costs what depends on it and nothing else (%#)", async (parts, nodeReason, allocationsReason) => {
    const local = await readLocalNomad(nomad(parts), HERE);
    expect([local.node.reason, local.allocations.reason]).toEqual([nodeReason, allocationsReason]);
  });

  test.each([
    ["with ACLs, fewer shown than held", true, 2, 1, "nomad-allocations-hidden"],
    ["with ACLs, all shown", true, 1, 1, undefined],
    ["with ACLs, more than the client still holds", true, 0, 1, undefined],
    ["without ACLs nothing is hidden: the servers have collected one already", false, 2, 1, undefined],
  ])("%s", async (_, aclEnabled, heldAllocations, shown, reason) => {
    const allocations = Array.from({ length: shown }, (__, i) => allocation(String(i), "running"));
    const local = await readLocalNomad(
      nomad({ self: { ...CLIENT, aclEnabled, heldAllocations }, node: OURS, allocations }),
      HERE,
    );
    expect(local.allocations.reason).toBe(reason);
  });
});

test("Nomad's servers are asked again only for what is new, and at once if the client holds another number of allocations", async () => {
  const asked: string[] = [];
  let held = 0;
  let waiting: NomadEvaluation[] = [];
  let nowMs = 0;
  const waits: ((error: Error) => void)[] = [];
  /** The first question is answered; one that waits for a change waits for long. */
  const answer = <T>(what: string, options: { index?: string | undefined } | undefined, value: T): Promise<T> => {
    if (options?.index !== undefined) return new Promise((_, reject) => waits.push(reject));
    asked.push(what);
    return Promise.resolve(value);
  };
  const calls: LocalNomadApi = {
    self: async () => ({ ...CLIENT, heldAllocations: held }),
    node: (_, options) => answer("node", options, node({ "unique.consul.name": "web-1" })),
    allocations: (_, options) =>
      answer("allocations", options, {
        value: Array.from({ length: held }, (__, i) => allocation(String(i), "running")),
        index: "7",
      }),
    waitingEvaluations: () => answer("evaluations", {}, waiting),
  };
  const end = new AbortController();
  const nomadOf = new CachingNomad(calls, { monoMs: () => nowMs, sleep: async () => {} });
  const running = async () => (await readLocalNomad(nomadOf, HERE, { signal: end.signal })).allocations.value?.length;
  for (; nowMs < 60_000; nowMs += 5_000) expect(await running()).toBe(0);
  expect(asked.sort()).toEqual(["allocations", "evaluations", "node"]);
  held = 2;
  expect(await running()).toBe(2);
  expect(asked.sort()).toEqual(["allocations", "allocations", "evaluations", "evaluations", "node"]);

  // One that waits, perhaps for a moment: what waits is read each time, until nothing does.
  nowMs += 60_000;
  const waitingNow = async () =>
    (await readLocalNomad(nomadOf, HERE, { signal: end.signal })).evaluations.value?.length;
  waiting = [{ id: "e1", jobId: "job", status: "pending" }];
  expect(await waitingNow()).toBe(1);
  waiting = [];
  expect(await waitingNow()).toBe(0);

  // A question that fails while it waits: the next measurement asks anew, and learns why.
  for (const fail of waits.splice(0)) fail(new NomadError("unreachable", "node", "gone"));
  await new Promise((resolve) => setImmediate(resolve));
  calls.allocations = () => Promise.reject(new NomadError("no-leader", "allocations", "gone"));
  expect((await readLocalNomad(nomadOf, HERE, { signal: end.signal })).allocations.reason).toBe("nomad-no-leader");
  end.abort();
});

test("workloads are what runs and what waits to run, by ID", () => {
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

test("no workloads and no Nomad are different answers", () => {
  expect(workloadsOf(measured([]))).toEqual({ value: [] });
  expect(workloadsOf(unmeasured("nomad-unreachable"))).toEqual({ value: undefined, reason: "nomad-unreachable" });
});

describe("queue depth", () => {
  const EVALUATION: NomadEvaluation = { id: "e1", jobId: "job", status: "blocked" };
  const none = measured<never[]>([]);
  const gone = unmeasured("nomad-unreachable");
  const agent = measured({ serfQueues: { intent: 1, event: 20, query: 300 } });

  test("is Serf's queues and what waits in Nomad", () => {
    const waiting = measured([
      allocation("a", "pending"),
      allocation("b", "pending", "stop"),
      allocation("c", "running"),
    ]);
    const evaluations = measured([EVALUATION, { ...EVALUATION, id: "e2", status: "pending" as const }]);
    expect(queueDepthOf(agent, { allocations: waiting, evaluations })).toEqual({
      value: { total: 324, serf: 321, nomadWaiting: 3 },
    });
    expect(queueDepthOf(agent, { allocations: none, evaluations: none })).toEqual({
      value: { total: 321, serf: 321, nomadWaiting: 0 },
    });
  });

  test.each([
    ["Nomad", gone, gone],
    ["a right to read allocations", gone, measured([EVALUATION])],
    ["a right to read evaluations", measured([allocation("a", "pending")]), gone],
  ])("without %s is Serf's queues alone, and says so", (_, allocations, evaluations) => {
    expect(queueDepthOf(agent, { allocations, evaluations })).toEqual({ value: { total: 321, serf: 321 } });
  });

  test("is 0 where each read meets an event that is gone half a second later, and what stays where a queue stands", async () => {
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

  test("without Consul is unknown, whatever Nomad has queued", () => {
    expect(
      queueDepthOf(unmeasured("consul-unreachable"), {
        allocations: measured([allocation("a", "pending")]),
        evaluations: none,
      }),
    ).toEqual({
      value: undefined,
      reason: "consul-unreachable",
    });
  });
});

describe("a failed call", () => {
  test.each([
    [new ConsulError("no-leader", "x", "why"), "consul-no-leader"],
    [new NomadError("timeout", "x", "why"), "nomad-timeout"],
  ])("becomes a reason: %s", async (error, reason) => {
    expect(await readingOf(Promise.reject(error))).toEqual({ value: undefined, reason, detail: "why" });
  });

  test.each([new NomadError("aborted", "x", "why"), new ConsulError("aborted", "x", "why"), new TypeError("a bug")])(
    "is no reading where nobody waits or nobody expected it: %s",
    async (error) => {
      await expect(readingOf(Promise.reject(error))).rejects.toBe(error);
    },
  );
});
