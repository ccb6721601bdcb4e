/** Tests in virtual time that rebalancing keeps working with many clients and jobs. */
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const ZONE = "${meta.zone}";
const BY_ZONE = { Spreads: [{ Attribute: ZONE }] };
/** Nodes 1 to 20 are in zone a, 21 to 40 in zone b, and 41 to 60 in zone c. A tenth of them are six. */
const NODES_PER_ZONE = 20;
const WITHOUT_ZONE_C = [1, 2, 3, 21, 22, 23];
const EVEN = [1, 2, 21, 22, 41, 42];
const NODE_OF_GROUP = 1;
const SIX_OTHER_NODES = [51, 52, 53, 54, 55, 56];

function cluster(jobs: number, onNodes = WITHOUT_ZONE_C, more = {}) {
  const model = new EligibilityModel(3 * NODES_PER_ZONE);
  for (const [index, client] of [...model.clients.values()].entries())
    client.properties = new Map([[ZONE, "abc".charAt(index / NODES_PER_ZONE)]]);
  const options = { hasMeta: false, group: { ...BY_ZONE, ...more }, rebalance: "true", fields: { JobModifyIndex: 1 } };
  for (let i = 0; i < jobs; i++) model.addJobOnNodes(`job-${i}`, onNodes, { ...options, replacesOnNode: 41 });
  const nomad = model.nomad();
  const lists: string[] = [];
  // Like Nomad, the list shows each job's index, so that the leader keeps the jobs that it has read.
  model.nomad = () => ({
    ...nomad,
    movableJobs: async () => (await nomad.movableJobs()).map((one) => ({ ...one, modifyIndex: 1 })),
    allocations: (name) => (lists.push(name.jobId), nomad.allocations(name)),
  });
  model.startFollowingLeader();
  return { model, lists, passMinutes: (minutes: number) => model.passSeconds(60 * minutes) };
}

type Disturb = (model: EligibilityModel, node: number) => void;

const DISTURBANCES: { what: string; code: string; disturb: Disturb }[] = [
  { what: "a dead sidecar", code: "unmeasured-node", disturb: (model, node) => model.setNode(node, "unresponsive") },
  {
    what: "a bad link",
    code: "network-fault",
    disturb: (model, node) => void (model.hosts.get(`node-${node}`)!.sharesFault = true),
  },
  {
    what: "a drain",
    code: "draining",
    disturb: (model, node) => void Object.assign(model.client(node), { isDraining: true, isEligible: false }),
  },
  {
    what: "a client that has just returned",
    code: "waiting-to-rebalance",
    disturb: (model, node) => {
      model.setNode(node, "unresponsive");
      model.time.after(10_000, () => model.setNode(node, "good"));
    },
  },
];

/** The disturbance begins a minute before the group's first move is due. */
async function disturbed(nodes: readonly number[], disturb: Disturb) {
  const { model, passMinutes } = cluster(1);
  await passMinutes(4);
  for (const node of nodes) disturb(model, node);
  await passMinutes(2);
  return { stops: model.calls.length, codes: await model.stayCodes() };
}

describe("rebalancing on 60 clients", () => {
  test.each(DISTURBANCES)("continues with $what on five other clients", async ({ disturb }) => {
    expect((await disturbed(SIX_OTHER_NODES.slice(1), disturb)).stops).toBe(1);
  });

  test.each(DISTURBANCES)("waits for $what on a tenth of the clients", async ({ code, disturb }) => {
    expect(await disturbed(SIX_OTHER_NODES, disturb)).toEqual({ stops: 0, codes: [code] });
  });

  // A client that runs the group is no target here, so its return does not matter.
  test.each(DISTURBANCES.slice(0, 3))("waits for $what on a client that runs the group", async ({ code, disturb }) => {
    expect(await disturbed([NODE_OF_GROUP], disturb)).toEqual({ stops: 0, codes: [code] });
  });

  test("adds up disturbances of different kinds", async () => {
    const mixed: Disturb = (model, node) => DISTURBANCES[node % DISTURBANCES.length]?.disturb(model, node);
    expect((await disturbed(SIX_OTHER_NODES, mixed)).stops).toBe(0);
  });

  test.each([{ condition: "bad" }, { condition: "unresponsive", isUnfit: true }] as const)(
    "waits for one client that Nomad could choose if it is %j",
    async (fault) => {
      const blame: Disturb = (model, node) => void Object.assign(model.hosts.get(`node-${node}`)!, fault);
      expect(await disturbed([60], blame)).toEqual({ stops: 0, codes: ["faulty-node"] });
    },
  );

  test("waits for a faulty client that is ineligible only if it runs the group", async () => {
    const takeOut: Disturb = (model, node) => {
      model.setNode(node, "bad");
      model.setEligible(model.client(node), false);
    };
    expect((await disturbed([60], takeOut)).stops).toBe(1);
    expect(await disturbed([NODE_OF_GROUP], takeOut)).toEqual({ stops: 0, codes: ["faulty-node"] });
  });

  test("waits if its only target has just returned", async () => {
    const { model, passMinutes } = cluster(1);
    for (let node = 42; node <= 60; node++) model.setEligible(model.client(node), false);
    await passMinutes(4);
    DISTURBANCES[3]?.disturb(model, 41);
    await passMinutes(5);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain("if node-41 stays healthy");
    await passMinutes(1);
    expect(model.calls).toHaveLength(1);
  });
});

describe("rebalancing many jobs", () => {
  test("stores the reason of each of 40 groups without room, and plans for each once in five minutes", async () => {
    const { model, passMinutes } = cluster(40);
    for (const job of model.jobs.values()) job.hasRoom = false;
    await passMinutes(9.5);
    const { stays = [] } = (await model.ledger()).following ?? {};
    expect(stays.map(({ allocationId }) => allocationId)).toEqual([...model.jobs.keys()].map((id) => `${id}-0`));
    expect([await model.stayCodes(), model.plannedOn.length]).toEqual([["no-room-to-rebalance"], 40]);
    expect(model.kv.entries.get(ledgerKey("dc1"))?.value.length).toBeLessThan(2_000);
    model.jobs.get("job-7")!.hasRoom = true;
    await passMinutes(1.5);
    expect(model.calls).toEqual(["stop job-7-0"]);
  });

  test("plans again at once for a new target, but not when one has gone", async () => {
    const { model, passMinutes } = cluster(1);
    model.jobs.get("job-0")!.fitsOn = (id) => id === "client-60";
    model.setEligible(model.client(60), false);
    await passMinutes(2);
    model.setEligible(model.client(60), true);
    await passMinutes(4);
    model.setEligible(model.client(41), false);
    await passMinutes(0.75);
    expect(model.plannedOn).toHaveLength(1);
    expect((await model.ledger()).following?.stays[0]?.reason).not.toContain("node-41");
    await passMinutes(1);
    expect(model.calls).toHaveLength(1);
  });

  test("stores that a plan has timed out, moves the other jobs, and repeats that plan only after five minutes", async () => {
    const { model, passMinutes } = cluster(2);
    model.failures.set("plan job-0", "timeout");
    model.afterCall = () => void (model.jobs.get("job-1")!.allocations.at(-1)!.isHealthy = true);
    await passMinutes(9.5);
    expect([model.calls[0], model.errors]).toMatchObject(["stop job-1-0", [{ code: "timeout" }]]);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain("plan job-0: timeout");
  });

  test("does not check the jobs that wait for a place among the moves, and gives a free one away in the next round", async () => {
    const { model, lists, passMinutes } = cluster(10);
    await passMinutes(7);
    const moveOn = async (openJobs: string[], code: string) => {
      expect(await model.stayCodes()).toContain(code);
      lists.length = 0;
      await passMinutes(1.1);
      expect(new Set(lists)).toEqual(new Set(openJobs));
      const { length } = model.calls;
      for (const allocation of model.jobs.get(openJobs[0]!)!.allocations) allocation.isHealthy = true;
      await model.passSeconds(5);
      expect(model.calls.length).toBeGreaterThan(length);
    };
    await moveOn(["job-0"], "first-move");
    await passMinutes(0.5);
    expect(model.calls).toHaveLength(4);
    await moveOn(["job-0", "job-1", "job-2"], "too-many-replacements");
  });

  test.each([
    { code: "sticky-disk", group: { EphemeralDisk: { Sticky: true } } },
    { code: "local-data", group: { Volumes: { data: { Type: "host" } } } },
  ])(
    "stores $code for 60 uneven groups, stops none, and checks them as rarely as even ones",
    async ({ code, group }) => {
      const { model, lists, passMinutes } = cluster(60, WITHOUT_ZONE_C, group);
      await passMinutes(4);
      lists.length = 0;
      await passMinutes(3);
      expect((await model.ledger()).following?.stays).toHaveLength(60);
      expect([await model.stayCodes(), model.calls, lists.length]).toEqual([[code], [], 120]);
    },
  );

  test("stores no reason for an even group that its data ties down", async () => {
    const { model, passMinutes } = cluster(1, EVEN, { EphemeralDisk: { Sticky: true } });
    await passMinutes(1);
    expect(await model.stayCodes()).toEqual([]);
  });

  test("lists the allocations of 100 even jobs 40 times a minute, and of each as soon as a client returns", async () => {
    const { model, lists, passMinutes } = cluster(100, EVEN);
    model.setEligible(model.client(60), false);
    await passMinutes(1);
    lists.length = 0;
    await passMinutes(5);
    expect(lists).toHaveLength(200);
    lists.length = 0;
    model.setEligible(model.client(60), true);
    await passMinutes(0.5);
    expect(new Set(lists).size).toBe(100);
  });
});
