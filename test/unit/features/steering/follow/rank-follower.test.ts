/** Tests in virtual time which allocations the placement leader moves toward a better rank. */
import { jest } from "@jest/globals";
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

/** Starts a leader in a cluster with these ranks, and a following job with a copy on each node of `on`. */
function following(ranks: Rank[], on: number[], group: object = {}) {
  const model = new EligibilityModel(ranks.length);
  model.ranks = ranks;
  const job = model.addJob("api", on, { hasMeta: false, followsRanks: true, group: { Affinities, ...group } });
  model.startFollowingLeader();
  /** Lets time pass, in which each replacement becomes healthy. */
  const pass = async (minutes: number) => {
    for (let step = 0; step < minutes * 2; step++) {
      await model.pass(30);
      for (const allocation of job.allocations) allocation.isHealthy = allocation.isLive;
    }
  };
  const reasons = async () => (await model.ledger()).following?.stays.map(({ reason }) => reason).join("\n") ?? "";
  /** Deploys a new version, in which the copies exchange their nodes. */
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
  return { model, job, pass, reasons, redeploy };
}

describe("RankFollower", () => {
  test("moves the worst copy after five minutes, and the next one only when the replacement is healthy", async () => {
    const { model, pass, reasons } = following([1, 1, 3, 4], [2, 3, 4]);
    await model.pass(290);
    expect([model.calls, await reasons()]).toEqual([
      [],
      expect.stringMatching(/^It can move after \d\d:\d\d:\d\d UTC/),
    ]);
    await model.pass(1_200);
    expect(model.calls).toEqual(["stop api-2"]);
    await pass(3);
    expect(model.calls).toEqual(["stop api-2", "stop api-1"]);
    expect(await model.actions()).toEqual(["node-4 followed", "node-3 followed"]);
    await pass(30);
    expect((await model.ledger()).following).toEqual({ attempts: [], stays: [] });
  });

  test("waits for the configured time", async () => {
    const { model } = following([1, 1, 3], [1, 2, 3]);
    model.startFollowingLeader("on", 900_000);
    await model.pass(890);
    expect(model.calls).toEqual([]);
    await model.pass(50);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<Rank>([6, 9])("moves two of three copies off a bad node of rank %i after a minute", async (rank) => {
    const { model, pass } = following([1, 1, rank], [2, 3, 3]);
    model.set(3, "bad");
    await pass(2.5);
    expect(model.calls).toEqual(["stop api-1", "stop api-2"]);
  });

  test.each<[string, Rank[], number[], object, RegExp]>([
    ["on a node without data", [1, 1, 5], [1, 2, 3], {}, /^$/],
    ["if every node is refused", [9, 9, 9], [1, 2, 3], {}, /^$/],
    ["of a group of two", [1, 1, 3], [2, 3], {}, /^$/],
    ["with a host volume", [1, 1, 3], [1, 2, 3], { Volumes: { data: { Type: "host" } } }, /^$/],
    ["with a writable mount", [1, 1, 3], [1, 2, 3], MOUNT, /^$/],
    ["with a sticky disk", [1, 1, 3], [1, 2, 3], { EphemeralDisk: { Sticky: true } }, /^$/],
    ["without the blocks", [1, 1, 3], [1, 2, 3], { Affinities: null }, /^$/],
    ["with two policies", [1, 1, 3], [1, 2, 3], { Affinities: [above(1), above(1, "cheap")] }, /^$/],
    ["whose blocks accept its rank", [1, 1, 3], [1, 2, 3], { Affinities: [above(3)] }, /do not tell its rank/],
    ["beside a lone best node that has one", [1, 2, 2], [1, 2, 3], {}, /already runs a copy/],
    ["with distinct hosts", [1, 1, 3], [1, 2, 3], { Constraints: [{ Operand: "distinct_hosts" }] }, /already runs/],
    ["of an incomplete group", [1, 1, 3], [1, 2, 3], { Count: 4 }, /being deployed/],
  ])("leaves a copy %s", async (_, ranks, on, group, reason) => {
    const { model, pass, reasons } = following(ranks, on, group);
    await pass(7);
    expect([model.calls, model.errors, await reasons()]).toEqual([[], [], expect.stringMatching(reason)]);
  });

  test("leaves a job whose owner has just withdrawn the request", async () => {
    const { model, job, pass } = following([1, 1, 3], [1, 2, 3]);
    await model.pass(295);
    job.followsRanks = false;
    await pass(7);
    expect(model.calls).toEqual([]);
  });

  test("asks for room only on usable nodes of the same pool and datacenter, and writes nothing while it waits", async () => {
    const { model, job, pass, reasons } = following([1, 1, 1, 1, 1, 3], [6, 6, 6]);
    model.client(2).pool = "gpu";
    model.client(3).datacenter = "edge";
    model.drain(4);
    model.set(5, "bad");
    job.hasRoom = false;
    await model.pass(320);
    expect(model.plannedOn).toEqual([["client-1"]]);
    expect(await reasons()).toContain("No better node has room for it: memory exhausted.");
    const write = jest.spyOn(model.kv, "kvPut");
    await pass(5);
    expect([model.calls, write.mock.calls]).toEqual([[], []]);
  });

  test("begins the wait again after a minute with a good rank", async () => {
    const { model, pass } = following([1, 1, 3], [1, 2, 3]);
    await pass(4.5);
    model.ranks = [1, 1, 1];
    await pass(1);
    model.ranks = [1, 1, 3];
    await pass(4.5);
    expect(model.calls).toEqual([]);
    await pass(1.5);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<[string, number, number, object]>([
    ["the ranks are stale", 3, 1, { ranks: undefined }],
    ["the service is missing", 3, 1, { target: undefined, ranks: [1, 1, 5] }],
    ["the nodes' conditions are unknown", 10, 1, { answers: { consul: true, view: false, nomad: true } }],
    ["Consul fails", 0.5, 1, { answers: { consul: false, view: true, nomad: true } }],
    ["its node's rank is changing", 3, 1, { ranks: [1, 1, undefined] }],
    ["the better nodes' ranks are changing", 3, 1, { ranks: [undefined, undefined, 3] }],
    ["its node is best, although another rank is changing", 3, 5, { ranks: [undefined, 1, 1] }],
    ["its node's rank is changing", 20, 5, { ranks: [1, 1, undefined] }],
    ["the ranks are stale", 20, 5, { ranks: undefined }],
  ])("does not count the time in which %s: after %d minutes, it waits for %d more", async (_, paused, left, outage) => {
    const { model, pass } = following([1, 1, 3], [1, 2, 3]);
    const { ranks, target, answers } = model;
    await pass(4);
    Object.assign(model, outage);
    await pass(paused);
    Object.assign(model, { ranks, target, answers });
    await pass(left - 0.5);
    expect(model.calls).toEqual([]);
    await pass(1.5);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test("moves a copy with a mount if its owner accepts that", async () => {
    const { model, pass } = following([1, 1, 3], [1, 2, 3], { ...MOUNT, Meta: { ibrl_leave_data: "true" } });
    await pass(7);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test.each<[string, object, object, number]>([
    ["an even spread", spread(), {}, 1],
    ["the job's spread of 60:40", {}, spread({ a: 60, b: 40 }), 2],
    ["a spread with a remainder", spread({ b: 20 }), {}, 3],
    ["distinct_property", atMost(3), {}, 2],
    ["the job's distinct_property", {}, atMost(4), 3],
    ["an affinity", affinity("=", "b", 30), {}, 0],
    ["a negative affinity", affinity("!=", "b", -80), {}, 0],
  ])("moves only as many copies as %s allows, in any number of versions", async (name, group, fields, moves) => {
    const on = name === "an even spread" ? [1, 3, 3, 4] : [1, 3, 3, 4, 4];
    const { model, job, pass, reasons, redeploy } = following([1, 1, 3, 3], on, group);
    job.fields = fields;
    for (const n of [1, 2, 3, 4]) model.client(n).properties = new Map([[ZONE, n <= 2 ? "a" : "b"]]);
    for (let version = 0; version < 3; version++) {
      redeploy();
      await pass(9);
    }
    expect([model.calls.length, await reasons()]).toEqual([moves, expect.stringContaining(` on ${ZONE}.`)]);
  });

  test.each<[string, object, Rank[], string[]]>([
    ["within a zone that is full", atMost(2), [1, 3, 1, 3], ["client-3"]],
    ["off a faulty node against a spread", spread({ b: 100 }), [1, 1, 5, 6], ["client-1", "client-2"]],
    ["off a faulty node to any good one", {}, [4, 4, 5, 6], ["client-1", "client-2"]],
  ])("moves a copy %s", async (_, group, ranks, targets) => {
    const { model, pass } = following(ranks, [1, 1, 3, 4], group);
    for (const n of [1, 2, 3, 4]) model.client(n).properties = new Map([[ZONE, n <= 2 ? "a" : "b"]]);
    if (ranks[3] === 6) model.set(4, "bad");
    await pass(7);
    expect([model.calls, model.plannedOn]).toEqual([["stop api-3"], [targets]]);
  });

  test.each<[string, Rank, object, boolean, string[]]>([
    ["no healthy copy without the second key", 3, {}, false, []],
    ["no copy on a healthy node that is refused", 9, {}, false, []],
    ["a copy with the second key", 3, CROSSING, false, ["client-1", "client-2"]],
    ["a copy only within the job's datacenters", 3, { ...CROSSING, Datacenters: ["eu-*"] }, false, ["client-1"]],
    ["no healthy copy if each datacenter has its own ranks", 3, CROSSING, true, []],
    ["a copy on a faulty node", 6, {}, true, ["client-1", "client-2"]],
  ])("for another datacenter, stops %s", async (_, rank, fields, isByDatacenter, targets) => {
    const { model, job, pass } = following([1, 1, rank], [1, 1, 3]);
    job.fields = fields;
    model.scope = { isByDatacenter };
    ["eu-a", "us-a", "eu-b"].forEach((name, i) => (model.client(i + 1).datacenter = name));
    if (rank === 6) model.set(3, "bad");
    await pass(7);
    expect([model.plannedOn.flat(), model.calls.length]).toEqual([targets, Math.min(1, targets.length)]);
  });

  test.each<[string, Rank, string, boolean, string[]]>([
    ["a copy in the pool all, by ranks across pools", 3, "all", true, ["client-1", "client-2"]],
    ["no healthy copy in the pool all, if each pool has its own ranks", 3, "all", false, []],
    ["a copy in the pool all on a faulty node", 6, "all", false, ["client-1", "client-2"]],
    ["no copy of a job with a pool of its own", 6, "edge", true, []],
  ])("for another pool, stops %s", async (_, rank, NodePool, isAcrossPools, targets) => {
    const { model, job, pass } = following([1, 1, rank, 1], [3, 4, 4]);
    model.scope = { isAcrossPools };
    for (const n of [3, 4]) model.client(n).pool = "edge";
    model.client(4).datacenter = "far";
    job.fields = { NodePool, Datacenters: [model.client(1).datacenter] };
    if (rank === 6) model.set(3, "bad");
    await pass(7);
    expect([model.plannedOn.flat(), model.calls.length]).toEqual([targets, Math.min(1, targets.length)]);
  });

  test("retries an unlucky move after ten minutes, and then moves the other copies", async () => {
    const { model, job, pass, reasons } = following([1, 1, 3, 3], [3, 3, 4]);
    job.replacesOn = 4;
    await pass(14);
    expect([model.calls.length, await reasons()]).toEqual([1, expect.stringContaining("gained nothing")]);
    job.replacesOn = 2;
    await pass(5);
    expect([model.calls.length, await reasons()]).toEqual([4, ""]);
  });

  test.each<[string, (setting: ReturnType<typeof following>) => void]>([
    ["a node turns bad", ({ model }) => ((model.ranks = [1, 1, 6, 3]), model.set(3, "bad"))],
    ["other nodes become the best", ({ model }) => (model.ranks = [3, 3, 3, 1])],
    ["the database moves", ({ model }) => (model.target = { id: "second", isFollowedQuickly: true })],
    ["its target is drained", ({ model }) => model.drain(1)],
    ["the job's blocks change", ({ job }) => (job.group = { Affinities: rankAffinities("near", 3) })],
  ])("gives up after three misses, also in new versions and under a new leader, until %s", async (_, change) => {
    const setting = following([1, 1, 3, 3], [2, 2, 3]);
    const { model, job, pass, reasons, redeploy } = setting;
    job.replacesOn = 3;
    await pass(34);
    expect(model.calls).toHaveLength(2);
    for (let version = 0; version < 3; version++) {
      redeploy();
      model.startFollowingLeader();
      await pass(18);
    }
    expect([model.calls.length, await reasons()]).toEqual([3, expect.stringContaining("3 moves gained nothing")]);
    change(setting);
    await pass(2);
    expect(model.calls).toHaveLength(4);
  });

  test("tries five times to leave a faulty node", async () => {
    const { model, job, pass } = following([3, 3, 6], [1, 2, 3]);
    model.set(3, "bad");
    job.replacesOn = 3;
    await pass(70);
    expect(model.calls).toHaveLength(5);
  });

  test.each([0.5, 9])("lets a job rest that spoils its nodes' ranks within %d minutes", async (minutes) => {
    const { model, job, pass } = following([3, 3, 3, 1, 1, 1, 1], [1, 2, 3]);
    const isUsed = (n: number) => job.allocations.some(({ isLive, clientId }) => isLive && clientId === `client-${n}`);
    model.beforeCall = () =>
      (job.replacesOn = model.ranks!.findLastIndex((rank, i) => rank === 1 && !isUsed(i + 1)) + 1);
    const run = async () => {
      for (let passed = 0; passed < 72; passed += minutes) {
        await pass(minutes);
        model.ranks = model.ranks!.map((_, i) => (isUsed(i + 1) ? 3 : 1));
      }
      return model.calls.length;
    };
    const stops = await run();
    expect([stops >= 3 && stops <= 9, await run()]).toEqual([true, stops]);
  });

  test("keeps following a target that changes its zone every 40 minutes", async () => {
    const { model, job, pass } = following([1, 1, 3, 3], [1, 1, 2]);
    for (const best of [3, 1, 3, 1]) {
      model.ranks = best === 1 ? [1, 1, 3, 3] : [3, 3, 1, 1];
      job.replacesOn = best;
      await pass(40);
    }
    expect(model.calls).toHaveLength(12);
  });

  test("follows again after a futile move once the good and the worse nodes have changed places", async () => {
    const { model, job, pass } = following([1, 1, 3, 3], [1, 2, 3]);
    job.replacesOn = 3;
    await pass(7);
    model.ranks = [3, 3, 1, 1];
    await pass(8);
    expect(model.calls).toEqual(["stop api-2", "stop api-0", "stop api-1"]);
  });

  test.each(["plan api", "stop api-2"])("says why if Nomad refuses to %s, and tries again later", async (call) => {
    const { model, pass, reasons } = following([1, 1, 3], [1, 2, 3]);
    model.failures.set(call, "permission");
    await pass(8);
    expect(await reasons()).toBe(`The leader cannot move it: ${call}: permission`);
    expect(model.log).toEqual(["a job cannot follow its ranks"]);
    model.failures.clear();
    await pass(4);
    expect(model.calls).toEqual(["stop api-2"]);
  });
});
