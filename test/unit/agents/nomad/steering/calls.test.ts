/** Tests the requests and the decoding of the calls that keep jobs off a node, with scripted responses. */
import type { NomadCall } from "../../../../../src/agents/nomad/api.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";

const JOB = { namespace: "team", jobId: "web" };
const NODE = { ID: "n1", Datacenter: "west", Status: "ready", SchedulingEligibility: "eligible", ModifyIndex: 9 };

function respondingWith(response: unknown) {
  const sent: NomadCall[] = [];
  const nomad = steeringCalls(async (call, decode) => {
    sent.push(call);
    return decode(response);
  });
  return { nomad, sent };
}

describe("steeringCalls", () => {
  test("client returns the changes of eligibility among the node's events, and its last drain", async () => {
    const event = (Message: string, CreateIndex: number) => ({
      Message,
      CreateIndex,
      Timestamp: "1970-01-01T00:00:01Z",
    });
    const { nomad } = respondingWith({
      ...NODE,
      Name: "host-1",
      Attributes: { "unique.consul.name": "node-1" },
      LastDrain: { StartedAt: "2026-01-01T00:00:00Z" },
      Events: [
        event("Node registered", 1),
        event("Node marked as ineligible for scheduling", 2),
        event("Node marked as eligible for scheduling", 3),
      ],
    });
    const { properties, ...client } = await nomad.client("n1");
    expect(Object.fromEntries(properties)).toMatchObject({
      "${node.datacenter}": "west",
      "${attr.unique.consul.name}": "node-1",
    });
    expect(client).toEqual({
      id: "n1",
      name: "host-1",
      isReady: true,
      isEligible: true,
      datacenter: "west",
      pool: "default",
      consulNode: "node-1",
      isDraining: false,
      lastDrain: "2026-01-01T00:00:00Z",
      index: 9,
      changes: [
        { isEligible: false, index: 2, atMs: 1_000 },
        { isEligible: true, index: 3, atMs: 1_000 },
      ],
    });
  });

  test.each([{ Drain: true }, { DrainStrategy: {} }])("client reports a drain for %j", async (drain) => {
    const { nomad } = respondingWith({ ...NODE, ...drain });
    expect(await nomad.client("n1")).toMatchObject({ isDraining: true, lastDrain: "" });
  });

  test("clients returns each client's node pool and datacenter", async () => {
    const { nomad } = respondingWith([{ ...NODE, NodePool: "gpu" }]);
    expect(await nomad.clients()).toMatchObject([{ pool: "gpu", datacenter: "west" }]);
  });

  const onClients = { RTarget: "n1,n2" };
  const apart = { Operand: "distinct_hosts" };
  test.each([
    [{ count: 1, clientIds: ["n1", "n2"] }, [onClients]],
    [{ count: 2, clientIds: ["n1", "n2"] }, [onClients, apart]],
    [{ count: 101 }, [apart]],
  ])(
    "planAllocations adds a group for %j, with the user's constraints except distinct_property",
    async (copies, added) => {
      const own = { LTarget: "${node.class}", Operand: "=", RTarget: "web" };
      const perZone = { LTarget: "${meta.zone}", Operand: "distinct_property", RTarget: "2" };
      const front = { Name: "front", Count: 3, Scaling: { Min: 3 }, Constraints: [own, perZone] };
      const { nomad, sent } = respondingWith({});
      await nomad.planAllocations({ ...JOB, document: { TaskGroups: [front] } }, { group: "front", ...copies });
      const extra = { Count: copies.count, Scaling: null, Constraints: [...added, own] };
      expect(sent).toMatchObject([{ body: { Job: { TaskGroups: [front, extra] } } }]);
    },
  );

  test("both plans read a job's templates again, and send them", async () => {
    const Tasks = [{ Name: "main", Templates: [{ EmbeddedTmpl: "text" }] }];
    const TaskGroups = [{ Name: "front", Count: 2, Tasks }];
    const { nomad, sent } = respondingWith({ Namespace: "team", ID: "web", Version: 0, TaskGroups });
    const job = await nomad.job(JOB);
    await nomad.planExtraAllocation(job, "front");
    await nomad.planAllocations(job, { group: "front", count: 1 });
    expect(sent.flatMap(({ body }) => body ?? [])).toMatchObject([
      { Job: { TaskGroups: [{ Tasks, Count: 3 }] } },
      { Job: { TaskGroups: [{ Tasks }, { Tasks }] } },
    ]);
  });

  test("planAllocations reports only the obstacles of the group that it has added", async () => {
    const tied = { ConstraintFiltered: { "${node.unique.name} = edge-4": 5 } };
    const plan = (FailedTGAllocs: object) =>
      respondingWith({ FailedTGAllocs }).nomad.planAllocations(
        { ...JOB, document: { TaskGroups: [{ Name: "front" }, { Name: "back" }] } },
        { group: "front", count: 1 },
      );
    expect(await plan({ back: tied })).toEqual([]);
    expect(await plan({ back: tied, "front-ibrl-plan": { DimensionExhausted: { cpu: 2 } } })).toEqual([
      "cpu exhausted",
    ]);
  });

  test("movableJobs lists the running service jobs with ibrl_leave_bad_hosts only if asked", async () => {
    const job = { Namespace: "team", ID: "web", Type: "service", Meta: { ibrl_leave_bad_hosts: "true" } };
    const { nomad } = respondingWith([
      job,
      { ...job, ID: "batch", Type: "batch" },
      { ...job, ID: "stopped", Stop: true },
      { ...job, ID: "opted-out", Meta: { ibrl_leave_bad_hosts: "false" } },
    ]);
    expect(await nomad.movableJobs({ withLeaving: true })).toMatchObject([{ ...JOB, isLeaving: true }]);
    expect(await nomad.movableJobs()).toEqual([]);
  });

  test.each([
    { change: {}, decoded: {} },
    { change: { DeploymentStatus: null }, decoded: { wasHealthy: undefined } },
    { change: { DeploymentStatus: { Healthy: false } }, decoded: { wasHealthy: false } },
    { change: { ClientStatus: "pending" }, decoded: { status: "pending" } },
    { change: { ClientStatus: "failed" }, decoded: { status: "failed", isLive: false } },
    { change: { DesiredStatus: "stop" }, decoded: { isLive: false } },
    { change: { DesiredTransition: { Migrate: true } }, decoded: { isLive: false } },
  ])("allocations reports one with $change as $decoded", async ({ change, decoded }) => {
    const healthy = { ClientStatus: "running", DesiredStatus: "run", DeploymentStatus: { Healthy: true } };
    const { nomad } = respondingWith([
      {
        ID: "a1",
        Name: "web.front[0]",
        NodeID: "n1",
        TaskGroup: "front",
        JobVersion: 4,
        NodeName: "host",
        CreateIndex: 9,
        ...healthy,
        ...change,
      },
    ]);
    expect(await nomad.allocations(JOB)).toEqual([
      {
        id: "a1",
        name: "web.front[0]",
        clientId: "n1",
        group: "front",
        jobVersion: 4,
        clientName: "host",
        createIndex: 9,
        tasks: new Map(),
        status: "running",
        isLive: true,
        wasHealthy: true,
        ...decoded,
      },
    ]);
  });

  test.each([
    [{}, []],
    [{ FailedTGAllocs: { front: { DimensionExhausted: { memory: 1 } } } }, ["memory exhausted"]],
    [{ FailedTGAllocs: { back: { ConstraintFiltered: { "${meta.rack} = r9": 4 } } } }, []],
    [{ Annotations: { PreemptedAllocs: [{}] } }, ["it would preempt other allocations"]],
  ])("planExtraAllocation raises only one group's count, and turns the plan %j into %j", async (plan, obstacles) => {
    const back = { Name: "back", Count: 1 };
    const TaskGroups = [{ Name: "front", Count: 2, Scaling: { Max: 2 } }, back];
    const job = await respondingWith({ Namespace: "team", ID: "web", Version: 0, TaskGroups }).nomad.job(JOB);
    const { nomad, sent } = respondingWith(plan);
    expect(await nomad.planExtraAllocation(job, "front")).toEqual(obstacles);
    expect(sent).toMatchObject([
      {
        path: "/v1/job/web/plan",
        query: { namespace: "team" },
        body: { Job: { TaskGroups: [{ Name: "front", Count: 3, Scaling: null }, back] } },
      },
    ]);
  });
});
