/** Tests in virtual time which allocations the placement leader moves toward a better rank. */
import { jest } from "@jest/globals";
import { type Rank, rankAttribute } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const above = (rank: number, policy = "near") => ({
  LTarget: rankAttribute(policy),
  Operand: ">",
  RTarget: String(rank),
  Weight: -100,
});
const Affinities = [above(1), above(2), above(3)];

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
  return { model, job, pass, reasons };
}

describe("RankFollower", () => {
  test("moves the worst copy after five minutes, and the next one only when the replacement is healthy", async () => {
    const { model, pass, reasons } = following([1, 1, 3, 4], [2, 3, 4]);
    await model.pass(290);
    expect([model.calls, await reasons()]).toEqual([[], expect.stringContaining("--nomad-follow-after")]);
    await model.pass(1_200);
    expect(model.calls).toEqual(["stop api-2"]);
    await pass(3);
    expect(model.calls).toEqual(["stop api-2", "stop api-1"]);
    expect(await model.actions()).toEqual(["node-4 followed", "node-3 followed"]);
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

  test.each<[string, Rank[] | undefined]>([
    ["a stale view", undefined],
    ["a minute with a good rank", [1, 1, 1]],
  ])("begins the wait again after %s", async (_, between) => {
    const { model, pass } = following([1, 1, 3], [1, 2, 3]);
    await pass(4.5);
    model.ranks = between;
    await pass(1);
    model.ranks = [1, 1, 3];
    await pass(4.5);
    expect(model.calls).toEqual([]);
    await pass(1.5);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test("moves nothing while the nodes' conditions are unknown, and does not count that time", async () => {
    const { model, pass } = following([1, 1, 3], [1, 2, 3]);
    await pass(4);
    model.answers.view = false;
    await pass(10);
    model.answers.view = true;
    await pass(4);
    expect(model.calls).toEqual([]);
    await pass(2);
    expect(model.calls).toEqual(["stop api-2"]);
  });

  test("does not repeat a move that gained nothing, even under a new leader, until the node turns bad", async () => {
    const { model, job, pass, reasons } = following([1, 1, 3, 3], [1, 3, 4]);
    job.replacesOn = 3;
    await pass(15);
    model.startFollowingLeader();
    await pass(15);
    expect([model.calls, await reasons()]).toEqual([["stop api-1"], expect.stringContaining("gained nothing")]);
    model.ranks = [1, 1, 3, 6];
    await pass(7);
    expect(model.calls).toEqual(["stop api-1", "stop api-2"]);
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
