/** Tests in virtual time which allocations the placement leader moves toward a better rank. */
import { jest } from "@jest/globals";
import { classOf } from "../../../../../src/features/steering/moves/stay-reason.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { type Rank, rankAttribute } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const above = (rank: number, policy = "near") => ({
  LTarget: rankAttribute(policy),
  Operand: ">",
  RTarget: String(rank),
  Weight: -100,
});
const Affinities = rankAffinities("near");
const ZONE = "${meta.zone}";
const spread = (percents: Record<string, number> = {}) => ({
  Spreads: [
    { Attribute: ZONE, SpreadTarget: Object.entries(percents).map(([Value, Percent]) => ({ Value, Percent })) },
  ],
});
const atMost = (limit: number) => ({
  Constraints: [{ LTarget: ZONE, Operand: "distinct_property", RTarget: `${limit}` }],
});
const affinity = (Operand: string, RTarget: string, Weight: number) => ({
  Affinities: [...Affinities, { LTarget: ZONE, Operand, RTarget, Weight }],
});
const CROSSING = { Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" } };
const MOUNT = { Tasks: [{ Name: "main", Config: { volumes: ["/srv/queue:/data"] } }] };

/** Starts a leader in a cluster with these ranks, and a following job with an allocation on each of the nodes. */
function following({ ranks, onNodes, group = {} }: { ranks: Rank[]; onNodes: number[]; group?: object }) {
  const model = new EligibilityModel(ranks.length);
  model.ranks = ranks;
  const job = model.addJobOnNodes("api", onNodes, {
    hasMeta: false,
    followsRanks: true,
    rebalance: "false",
    group: { Affinities, ...group },
  });
  model.startFollowingLeader();
  /** Advances the time, and makes all replacements healthy every 30 s. */
  const passMinutes = async (minutes: number) => {
    for (let step = 0; step < minutes * 2; step++) {
      await model.passSeconds(30);
      for (const allocation of job.allocations) allocation.isHealthy = allocation.isLive;
    }
  };

  /** Deploys a new version, in which the allocations exchange their nodes. */
  const redeploy = () => {
    const live = job.allocations.filter(({ isLive }) => isLive);
    const jobVersion = ++job.version;
    job.allocations = live.map((one, i) => ({
      ...one,
      id: `v${jobVersion}-${i}`,
      jobVersion,
      clientId: live.at(i - 1)!.clientId,
    }));
  };
  return { model, job, passMinutes, redeploy };
}

describe("MovePlanner", () => {
  test("moves the worst allocation after five minutes, and the next one only when the replacement is healthy", async () => {
    const { model, passMinutes } = following({ ranks: [1, 1, 3, 4], onNodes: [2, 3, 4] });
    await model.passSeconds(290);
    expect(model.calls).toEqual([]);
    expect(await model.stayCodes()).toEqual(["waiting"]);
    await model.passSeconds(60);
    expect(await model.stayCodes()).toEqual(["moving", "queued"]);
    await model.passSeconds(1_140);
    expect(model.calls).toEqual(["stop api-2"]);
    await passMinutes(3);
    expect(model.calls).toEqual(["stop api-2", "stop api-1"]);
    expect(await model.actions()).toEqual(["node-4 followed", "node-3 followed"]);
    await passMinutes(30);
    expect((await model.ledger()).following).toEqual({ groupAttempts: [], stays: [] });
  });

  test("takes the allocation of the most crowded client first, among those with the same rank", async () => {
    const { model } = following({ ranks: [1, 1, 3, 3, 3], onNodes: [3, 4, 5, 5] });
    await model.passSeconds(350);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<{ rank: Rank; isFaulty: boolean; targets: string[] }>([
    { rank: 3, isFaulty: false, targets: ["client-2"] },
    { rank: 9, isFaulty: false, targets: ["client-2"] },
    { rank: 6, isFaulty: true, targets: ["client-1", "client-2"] },
  ])("moves to a client with all siblings only off a faulty one: %j", async ({ rank, isFaulty, targets }) => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, rank], onNodes: [1, 1, 3] });
    job.fitsOn = (id) => id === "client-1";
    if (isFaulty) model.setNode(3, "bad");
    await passMinutes(6);
    expect([model.plannedOn[0], model.calls.length]).toEqual([targets, Number(isFaulty)]);
  });

  test.each<{ title: string; ranks: Rank[]; shown: [node: number, rank: Rank]; targets?: string[] }>([
    { title: "leaves a held client", ranks: [1, 1, 3, 3], shown: [3, 4], targets: ["client-1", "client-2"] },
    { title: "does not move to a held client", ranks: [1, 1, 3, 1], shown: [4, 3], targets: ["client-1", "client-2"] },
    { title: "waits while a held client wrongly looks best", ranks: [1, 1, 3, 3], shown: [4, 1] },
    { title: "waits if only a held client is better", ranks: [3, 3, 3, 1], shown: [4, 3] },
    {
      title: "moves if at most a tenth of the best-looking clients are held",
      ranks: [1, 1, 3, 3, 1, 1, 1, 1, 1, 1, 1],
      shown: [4, 1],
      targets: [1, 2, 5, 6, 7, 8, 9, 10, 11].map((n) => `client-${n}`),
    },
    { title: "waits if one of those is faulty", ranks: [1, 1, 3, 6, 1, 1, 1, 1, 1, 1, 1], shown: [4, 1] },
  ])("$title", async ({ ranks, shown, targets }) => {
    const { model } = following({ ranks, onNodes: [1, 2, 3] });
    model.heldRanks.set(...shown);
    await model.passSeconds(350);
    expect([model.plannedOn[0], await model.stayCodes()]).toEqual([targets, [targets ? "moving" : "clients-held"]]);
  });

  test.each([
    ["distinct_hosts", { Constraints: [{ Operand: "distinct_hosts" }] }],
    [`distinct_property on ${ZONE}`, atMost(1)],
  ])("reports an obstacle if %s keeps an allocation on a faulty node", async (rule, group) => {
    const { model, passMinutes } = following({ ranks: [1, 1, 6], onNodes: [1, 2, 3], group });
    for (const n of [1, 2, 3]) model.client(n).properties = new Map([[ZONE, `zone-${n}`]]);
    model.setNode(3, "bad");
    await passMinutes(7);
    expect([model.calls, (await model.stayCodes()).map((code) => classOf(code!))]).toEqual([[], ["obstacle"]]);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain(
      `the job's ${rule} rules out every healthy one`,
    );
  });

  test("waits for the configured time", async () => {
    const { model } = following({ ranks: [1, 1, 3], onNodes: [1, 2, 3] });
    model.startFollowingLeader("on", 900_000);
    await model.passSeconds(890);
    expect(model.calls).toEqual([]);
    await model.passSeconds(50);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<Rank>([6, 9])("moves two of three allocations off a bad node of rank %i after a minute", async (rank) => {
    const { model, passMinutes } = following({ ranks: [1, 1, rank], onNodes: [2, 3, 3] });
    model.setNode(3, "bad");
    await passMinutes(2.5);
    expect(model.calls).toEqual(["stop api-1", "stop api-2"]);
  });

  test.each<{ title: string; ranks: Rank[]; onNodes: number[]; group: object; codes: string[] }>([
    { title: "on a node without data", ranks: [1, 1, 5], onNodes: [1, 2, 3], group: {}, codes: [] },
    { title: "if every node is refused", ranks: [9, 9, 9], onNodes: [1, 2, 3], group: {}, codes: [] },
    { title: "of a group of one", ranks: [1, 1, 3], onNodes: [3], group: {}, codes: [] },
    {
      title: "with a host volume",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { Volumes: { data: { Type: "host" } } },
      codes: [],
    },
    { title: "with a writable mount", ranks: [1, 1, 3], onNodes: [1, 2, 3], group: MOUNT, codes: [] },
    {
      title: "with a sticky disk",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { EphemeralDisk: { Sticky: true } },
      codes: [],
    },
    { title: "without the blocks", ranks: [1, 1, 3], onNodes: [1, 2, 3], group: { Affinities: null }, codes: [] },
    {
      title: "with two policies",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { Affinities: [above(1), above(1, "cheap")] },
      codes: [],
    },
    {
      title: "whose blocks accept its rank",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { Affinities: [above(3)] },
      codes: ["ranks-not-preferred"],
    },
    {
      title: "beside a lone best node that has one",
      ranks: [1, 2, 2],
      onNodes: [1, 2, 3],
      group: {},
      codes: ["better-nodes-taken"],
    },
    {
      title: "with distinct hosts",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { Constraints: [{ Operand: "distinct_hosts" }] },
      codes: ["better-nodes-taken"],
    },
    {
      title: "of an incomplete group",
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { Count: 4 },
      codes: ["group-incomplete"],
    },
  ])("leaves an allocation $title", async ({ ranks, onNodes, group, codes }) => {
    const { model, passMinutes } = following({ ranks, onNodes, group });
    await passMinutes(7);
    expect(model.calls).toEqual([]);
    expect(model.errors).toEqual([]);
    expect(await model.stayCodes()).toEqual(codes);
  });

  test.each([
    { onNodes: [1, 2, 2], stops: 1 },
    { onNodes: [2, 2, 2], stops: 2 },
    { onNodes: [1, 1, 2, 2, 3], stops: 0 },
    { onNodes: [1, 1, 2, 3, 3, 3], stops: 1 },
  ])(
    "leaves rank 2 while the best node has fewer of the group: $stops stops from $onNodes",
    async ({ onNodes, stops }) => {
      const { model, passMinutes } = following({ ranks: [1, 2, 2], onNodes });
      await passMinutes(9);
      expect(model.calls).toHaveLength(stops);
      expect(await model.stayCodes()).toEqual(["better-nodes-taken"]);
    },
  );

  test("leaves a job whose owner has just withdrawn the request", async () => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, 3], onNodes: [1, 2, 3] });
    await model.passSeconds(295);
    job.followsRanks = false;
    await passMinutes(7);
    expect(model.calls).toEqual([]);
  });

  test("asks for room only on usable nodes of the same pool and datacenter, and writes nothing while it waits", async () => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, 1, 1, 1, 3], onNodes: [6, 6, 6] });
    model.client(2).pool = "gpu";
    model.client(3).datacenter = "edge";
    model.drainNode(4);
    model.setNode(5, "bad");
    job.hasRoom = false;
    await model.passSeconds(320);
    expect(model.plannedOn).toEqual([["client-1"]]);
    expect(await model.stayCodes()).toEqual(["no-room-on-better-nodes"]);
    expect(await model.registry.metrics()).toContain('allocations_staying{reason="no-room-on-better-nodes"} 3');
    const write = jest.spyOn(model.kv, "kvPut");
    await passMinutes(5);
    expect(model.calls).toEqual([]);
    expect(write.mock.calls).toEqual([]);
  });

  test("begins the wait again after a minute with a good rank", async () => {
    const { model, passMinutes } = following({ ranks: [1, 1, 3], onNodes: [1, 2, 3] });
    await passMinutes(4.5);
    model.ranks = [1, 1, 1];
    await passMinutes(1);
    model.ranks = [1, 1, 3];
    await passMinutes(4.5);
    expect(model.calls).toEqual([]);
    await passMinutes(1.5);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<{ title: string; paused: number; left: number; outage: object }>([
    { title: "the ranks are stale", paused: 3, left: 1, outage: { ranks: undefined } },
    { title: "the service is missing", paused: 3, left: 1, outage: { target: undefined, ranks: [1, 1, 5] } },
    {
      title: "the nodes' conditions are unknown",
      paused: 10,
      left: 1,
      outage: { answers: { consul: true, view: false, nomad: true } },
    },
    { title: "Consul fails", paused: 0.5, left: 1, outage: { answers: { consul: false, view: true, nomad: true } } },
    { title: "its node's rank is changing", paused: 3, left: 1, outage: { ranks: [1, 1, undefined] } },
    { title: "the better nodes' ranks are changing", paused: 3, left: 1, outage: { ranks: [undefined, undefined, 3] } },
    {
      title: "its node is best, although another rank is changing",
      paused: 3,
      left: 5,
      outage: { ranks: [undefined, 1, 1] },
    },
    { title: "its node's rank is changing", paused: 20, left: 5, outage: { ranks: [1, 1, undefined] } },
    { title: "the ranks are stale", paused: 20, left: 5, outage: { ranks: undefined } },
  ])(
    "does not count the time in which $title: after $paused minutes, it waits for $left more",
    async ({ paused, left, outage }) => {
      const { model, passMinutes } = following({ ranks: [1, 1, 3], onNodes: [1, 2, 3] });
      const { ranks, target, answers } = model;
      await passMinutes(4);
      Object.assign(model, outage);
      await passMinutes(paused);
      Object.assign(model, { ranks, target, answers });
      await passMinutes(left - 0.5);
      expect(model.calls).toEqual([]);
      await passMinutes(1.5);
      expect(model.calls).toEqual(["stop api-2"]);
    },
  );

  test("moves an allocation with a mount if its owner accepts that", async () => {
    const { model, passMinutes } = following({
      ranks: [1, 1, 3],
      onNodes: [1, 2, 3],
      group: { ...MOUNT, Meta: { ibrl_leave_data: "true" } },
    });
    await passMinutes(7);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<{ name: string; group: object; fields: object; moves: number }>([
    { name: "an even spread", group: spread(), fields: {}, moves: 1 },
    { name: "the job's spread of 60:40", group: {}, fields: spread({ a: 60, b: 40 }), moves: 2 },
    { name: "a spread with a remainder", group: spread({ b: 20 }), fields: {}, moves: 3 },
    { name: "distinct_property", group: atMost(3), fields: {}, moves: 2 },
    { name: "the job's distinct_property", group: {}, fields: atMost(4), moves: 3 },
    { name: "an affinity", group: affinity("=", "b", 30), fields: {}, moves: 0 },
    { name: "a negative affinity", group: affinity("!=", "b", -80), fields: {}, moves: 0 },
  ])(
    "moves only as many allocations as $name allows, in any number of versions",
    async ({ name, group, fields, moves }) => {
      const onNodes = name === "an even spread" ? [1, 3, 3, 4] : [1, 3, 3, 4, 4];
      const { model, job, passMinutes, redeploy } = following({ ranks: [1, 1, 3, 3], onNodes, group });
      job.fields = fields;
      for (const n of [1, 2, 3, 4]) model.client(n).properties = new Map([[ZONE, n <= 2 ? "a" : "b"]]);
      for (let version = 0; version < 3; version++) {
        redeploy();
        await passMinutes(9);
      }
      expect(model.calls.length).toEqual(moves);
      expect(await model.stayCodes()).toEqual(["own-rules"]);
      expect((await model.ledger()).following?.stays[0]?.reason).toContain(` on ${ZONE}.`);
    },
  );

  test.each<{ title: string; group: object; ranks: Rank[]; targets: string[] }>([
    { title: "within a zone that is full", group: atMost(2), ranks: [1, 3, 1, 3], targets: ["client-3"] },
    {
      title: "off a faulty node against a spread",
      group: spread({ b: 100 }),
      ranks: [1, 1, 5, 6],
      targets: ["client-1", "client-2"],
    },
    { title: "off a faulty node to any good one", group: {}, ranks: [4, 4, 5, 6], targets: ["client-1", "client-2"] },
  ])("moves an allocation $title", async ({ group, ranks, targets }) => {
    const { model, passMinutes } = following({ ranks, onNodes: [1, 1, 3, 4], group });
    for (const n of [1, 2, 3, 4]) model.client(n).properties = new Map([[ZONE, n <= 2 ? "a" : "b"]]);
    if (ranks[3] === 6) model.setNode(4, "bad");
    await passMinutes(7);
    expect(model.calls).toEqual(["stop api-3"]);
    expect(model.plannedOn).toEqual([targets]);
  });

  test.each<{ title: string; rank: Rank; fields: object; isByDatacenter: boolean; targets: string[] }>([
    { title: "no healthy allocation without the second key", rank: 3, fields: {}, isByDatacenter: false, targets: [] },
    {
      title: "no allocation on a healthy node that is refused",
      rank: 9,
      fields: {},
      isByDatacenter: false,
      targets: [],
    },
    {
      title: "an allocation with the second key",
      rank: 3,
      fields: CROSSING,
      isByDatacenter: false,
      targets: ["client-1", "client-2"],
    },
    {
      title: "an allocation only within the job's datacenters",
      rank: 3,
      fields: { ...CROSSING, Datacenters: ["eu-*"] },
      isByDatacenter: false,
      targets: ["client-1"],
    },
    {
      title: "no healthy allocation if each datacenter has its own ranks",
      rank: 3,
      fields: CROSSING,
      isByDatacenter: true,
      targets: [],
    },
    {
      title: "an allocation on a faulty node",
      rank: 6,
      fields: {},
      isByDatacenter: true,
      targets: ["client-1", "client-2"],
    },
  ])("for another datacenter, stops $title", async ({ rank, fields, isByDatacenter, targets }) => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, rank], onNodes: [1, 2, 3] });
    job.fields = fields;
    model.scope = { isByDatacenter };
    ["eu-a", "us-a", "eu-b"].forEach((name, i) => (model.client(i + 1).datacenter = name));
    if (rank === 6) model.setNode(3, "bad");
    await passMinutes(7);
    expect(model.plannedOn.flat()).toEqual(targets);
    expect(model.calls.length).toEqual(Math.min(1, targets.length));
  });

  test.each<{ title: string; rank: Rank; NodePool: string; isAcrossPools: boolean; targets: string[] }>([
    {
      title: "an allocation in the pool all, by ranks across pools",
      rank: 3,
      NodePool: "all",
      isAcrossPools: true,
      targets: ["client-1", "client-2"],
    },
    {
      title: "no healthy allocation in the pool all, if each pool has its own ranks",
      rank: 3,
      NodePool: "all",
      isAcrossPools: false,
      targets: [],
    },
    {
      title: "an allocation in the pool all on a faulty node",
      rank: 6,
      NodePool: "all",
      isAcrossPools: false,
      targets: ["client-1", "client-2"],
    },
    {
      title: "no allocation of a job with a pool of its own",
      rank: 6,
      NodePool: "edge",
      isAcrossPools: true,
      targets: [],
    },
  ])("for another pool, stops $title", async ({ rank, NodePool, isAcrossPools, targets }) => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, rank, 1], onNodes: [3, 4, 4] });
    model.scope = { isAcrossPools };
    for (const n of [3, 4]) model.client(n).pool = "edge";
    model.client(4).datacenter = "far";
    job.fields = { NodePool, Datacenters: [model.client(1).datacenter] };
    if (rank === 6) model.setNode(3, "bad");
    await passMinutes(7);
    expect(model.plannedOn.flat()).toEqual(targets);
    expect(model.calls.length).toEqual(Math.min(1, targets.length));
  });

  test("retries an unlucky move after ten minutes, and then moves the other allocations", async () => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, 3, 3], onNodes: [3, 3, 4] });
    job.replacesOnNode = 4;
    await passMinutes(14);
    expect(model.calls.length).toEqual(1);
    expect(await model.stayCodes()).toEqual(["retry-backoff"]);
    job.replacesOnNode = 2;
    await passMinutes(5);
    expect(model.calls.length).toEqual(4);
    expect(await model.stayCodes()).toEqual([]);
  });

  test.each<{ title: string; change: (setting: ReturnType<typeof following>) => void }>([
    { title: "a node turns bad", change: ({ model }) => ((model.ranks = [1, 1, 6, 3]), model.setNode(3, "bad")) },
    { title: "other nodes become the best", change: ({ model }) => (model.ranks = [3, 3, 3, 1]) },
    { title: "the database moves", change: ({ model }) => (model.target = { id: "second", isFollowedQuickly: true }) },
    { title: "its target is drained", change: ({ model }) => model.drainNode(1) },
    { title: "the job's blocks change", change: ({ job }) => (job.group = { Affinities: rankAffinities("near", 3) }) },
  ])("gives up after three misses, also in new versions and under a new leader, until $title", async ({ change }) => {
    const setting = following({ ranks: [1, 1, 3, 3], onNodes: [1, 2, 3] });
    const { model, job, passMinutes, redeploy } = setting;
    job.replacesOnNode = 3;
    await passMinutes(34);
    expect(model.calls).toHaveLength(2);
    for (let version = 0; version < 3; version++) {
      redeploy();
      model.startFollowingLeader();
      await passMinutes(18);
    }
    expect(model.calls.length).toEqual(3);
    expect(await model.stayCodes()).toEqual(["too-many-misses"]);
    change(setting);
    await passMinutes(2);
    expect(model.calls).toHaveLength(4);
  });

  test.each([
    { borrowers: [5], stops: 3 },
    { borrowers: [], stops: 1 },
  ])("counts landing on an unmeasured client as a miss, unless it has a loan: %j", async ({ borrowers, stops }) => {
    const { model, job, passMinutes } = following({ ranks: [3, 3, 3, 1, 5], onNodes: [1, 2, 3] });
    model.borrowerNodes = borrowers;
    job.replacesOnNode = 5;
    await passMinutes(12);
    expect(model.calls).toHaveLength(stops);
  });

  test.each([0.5, 9])("lets a job rest that spoils its nodes' ranks within %d minutes", async (minutes) => {
    const { model, job, passMinutes } = following({ ranks: [3, 3, 3, 1, 1, 1, 1], onNodes: [1, 2, 3] });
    const isUsed = (n: number) => job.allocations.some(({ isLive, clientId }) => isLive && clientId === `client-${n}`);
    model.beforeCall = () =>
      (job.replacesOnNode = model.ranks!.findLastIndex((rank, i) => rank === 1 && !isUsed(i + 1)) + 1);
    const run = async () => {
      for (let passed = 0; passed < 72; passed += minutes) {
        await passMinutes(minutes);
        model.ranks = model.ranks!.map((_, i) => (isUsed(i + 1) ? 3 : 1));
      }
      return model.calls.length;
    };
    const stops = await run();
    expect(stops).toBeGreaterThanOrEqual(3);
    expect(stops).toBeLessThanOrEqual(9);
    expect(await run()).toBe(stops);
  });

  test("keeps following a target that changes its zone every 40 minutes", async () => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, 3, 3], onNodes: [1, 1, 2] });
    for (const best of [3, 1, 3, 1]) {
      model.ranks = best === 1 ? [1, 1, 3, 3] : [3, 3, 1, 1];
      job.replacesOnNode = best;
      await passMinutes(40);
    }
    expect(model.calls).toHaveLength(12);
  });

  test("follows again after a futile move once the good and the worse nodes have changed places", async () => {
    const { model, job, passMinutes } = following({ ranks: [1, 1, 3, 3], onNodes: [1, 2, 3] });
    job.replacesOnNode = 3;
    await passMinutes(7);
    model.ranks = [3, 3, 1, 1];
    await passMinutes(8);
    expect(model.calls).toEqual(["stop api-2", "stop api-0", "stop api-1"]);
  });

  test.each(["plan api", "stop api-2"])("says why if Nomad refuses to %s, and tries again later", async (call) => {
    const { model, passMinutes } = following({ ranks: [1, 1, 3], onNodes: [1, 2, 3] });
    model.failures.set(call, "permission");
    await passMinutes(8);
    expect((await model.ledger()).following?.stays).toMatchObject([
      { code: "call-failed", reason: expect.stringContaining(`${call}: permission`) },
    ]);
    expect(model.log).toEqual(["cannot move a job's allocations"]);
    model.failures.clear();
    await passMinutes(4);
    expect(model.calls).toEqual(["stop api-2"]);
  });
});
