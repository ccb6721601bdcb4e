/** Tests in virtual time how the placement leader moves a group that has the spread over the sides. */
import { decodeMovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";
import { canCancelRanks, ownRulesOf } from "../../../../../src/features/steering/planner/jobs/own-blocks.js";
import { renderedBlocksOf, surplusSide } from "../../../../../src/features/steering/planner/jobs/rendered-blocks.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { type Rank, rankAttribute, type Side, sideAttribute } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel, type ModelSide } from "../../../../harness/eligibility-model.js";

const Affinities = rankAffinities("near");
const SPREAD = { Attribute: sideAttribute("near") };

// Users' job files contain these blocks, so the leader must know them whatever `policy render` prints later.
const RANKS = rankAttribute("near");
const targeted = (Attribute: string, percents: Record<string, number>) => ({
  Attribute,
  SpreadTarget: Object.entries(percents).map(([Value, Percent]) => ({ Value, Percent })),
});
const SIDES = targeted(SPREAD.Attribute, { far: 22, near: 32 });
const WITH_SPREAD = {
  Affinities: [{ LTarget: RANKS, Operand: "!=", RTarget: "6", Weight: 100 }],
  Spreads: [SIDES, targeted(RANKS, { 0: 1, 5: 0, 6: 0, 9: 0 })],
};
const PLAIN = { Affinities, Spreads: [targeted(RANKS, { 0: 1, 6: 0, 9: 0 })] };
const EVEN_SIDES = { Affinities, Spreads: [SPREAD] };
const UNGUARDED = { Affinities, Spreads: [] };
const SSD = { LTarget: "${meta.disk}", Operand: "=", RTarget: "ssd", Weight: 50 };

function groupWith(group: object, job: object = {}) {
  const TaskGroups = [{ Name: "web", Count: 3, ...group }];
  return decodeMovableJob({ Namespace: "default", ID: "api", Version: 0, TaskGroups, ...job }).groups.get("web")!;
}

interface Layout {
  onNodes: number[];
  ranks?: Rank[];
  sides?: ModelSide[];
  replacesOnNode?: number;
  group?: object;
}

function spreading({
  onNodes,
  ranks = [1, 1, 3, 3],
  sides = ["near", "near", "far", "far"],
  replacesOnNode = 3,
  group,
}: Layout) {
  const model = Object.assign(new EligibilityModel(ranks.length), { ranks, sides });
  const job = model.addJobOnNodes("api", onNodes, {
    hasMeta: false,
    followsRanks: true,
    rebalance: "false",
    replacesOnNode,
    group: { ...WITH_SPREAD, Meta: { ibrl_min_healthy: "0" }, ...group },
  });
  model.startFollowingLeader();
  const live = () => job.allocations.filter(({ isLive }) => isLive);
  /** Advances the time, and makes all replacements healthy. Returns the number of each allocation's node, sorted. */
  const nodesAfterMinutes = async (minutes: number) => {
    for (let step = 0; step < minutes * 2; step++) {
      await model.passSeconds(30);
      for (const allocation of live()) allocation.isHealthy = true;
    }
    return live()
      .map(({ clientId }) => Number(clientId.replace("client-", "")))
      .sort((a, b) => a - b);
  };
  return { model, job, live, nodesAfterMinutes };
}

describe("renderedBlocksOf", () => {
  test.each<[string, string | undefined, object, object?]>([
    ["the blocks of --spread", "spread", WITH_SPREAD],
    ["those blocks in the job", "spread", {}, WITH_SPREAD],
    ["those blocks at both levels", "spread", WITH_SPREAD, WITH_SPREAD],
    ["those blocks beside the job's own", "spread", WITH_SPREAD, { Affinities: [SSD], Spreads: [{ Attribute: "x" }] }],
    ["the plain blocks", "plain", PLAIN],
    ["the plain blocks in a job with their affinities", "plain", PLAIN, UNGUARDED],
    ["an even spread over the sides", "mixed", EVEN_SIDES],
    ["affinities without the guard", "mixed", UNGUARDED],
    ["a guard with other targets", "mixed", { Affinities, Spreads: [targeted(RANKS, { 0: 1, 6: 0 })] }],
    ["the plain affinities with the spread", "mixed", { Affinities, Spreads: WITH_SPREAD.Spreads }],
    ["the spread in a job with an even one", "mixed", WITH_SPREAD, { Spreads: [SPREAD] }],
    ["the spread without its guard", "mixed", { ...WITH_SPREAD, Spreads: [SIDES] }],
    ["the plain blocks with an even spread over the sides", "mixed", PLAIN, { Spreads: [SPREAD] }],
    ["a group that names no rank", undefined, { Affinities: [SSD] }],
  ])("takes %s for %s", (...[, expected, group, job]) => {
    expect(renderedBlocksOf(groupWith(group, job))).toBe(expected);
  });
});

describe("the job's own rules", () => {
  test("include none of the rendered blocks", () => {
    const all = [WITH_SPREAD, PLAIN, UNGUARDED];
    expect(all.flatMap((blocks) => ownRulesOf(groupWith(blocks)))).toEqual([]);
  });

  test("include a spread over the sides with other targets", () => {
    const Spreads = [targeted(SPREAD.Attribute, { near: 60, far: 40 })];
    expect(ownRulesOf(groupWith({ ...WITH_SPREAD, Spreads }))).toEqual([`spread on ${SPREAD.Attribute}`]);
  });

  test.each([
    [[-100], true, WITH_SPREAD],
    [[-70, 20, -30], true, WITH_SPREAD],
    [[100, -50], false, WITH_SPREAD],
    [[61], true, PLAIN],
    [[-61, 50], false, PLAIN],
  ])("with the weights %j can cancel a rank's weight: %s", (weights, expected, blocks) => {
    const own = { Affinities: weights.map((Weight) => ({ ...SSD, Weight })) };
    expect(canCancelRanks(groupWith(blocks, own))).toBe(expected);
  });
});

describe("a group with the blocks of --spread", () => {
  test.each<Layout & { title: string; endsOnNodes: number[]; codes?: string[] }>([
    {
      title: "moves inwards until half is near",
      onNodes: [3, 3, 3, 4, 4, 4],
      endsOnNodes: [1, 1, 1, 3, 4, 4],
      codes: ["far-by-design"],
    },
    {
      title: "moves outwards",
      onNodes: [1, 2, 2],
      replacesOnNode: 3,
      endsOnNodes: [1, 2, 3],
      codes: ["far-by-design"],
    },
    {
      title: "leaves rank 6",
      ranks: [1, 1, 6],
      sides: ["near", "near", "none"],
      onNodes: [1, 2, 3],
      endsOnNodes: [1, 1, 2],
      codes: ["no-far-node"],
    },
    {
      title: "leaves rank 9",
      ranks: [9, 1, 3],
      sides: ["none", "near", "far"],
      onNodes: [1, 2],
      replacesOnNode: 3,
      endsOnNodes: [2, 3],
    },
    {
      title: "stays on rank 5",
      ranks: [1, 1, 5],
      sides: ["near", "near", "none"],
      onNodes: [1, 2, 3],
      endsOnNodes: [1, 2, 3],
      codes: [],
    },
    { title: "stays on a slow near node", ranks: [1, 3, 1, 1], onNodes: [1, 2, 3], endsOnNodes: [1, 2, 3] },
    { title: "stays on a slow far node", ranks: [1, 1, 2, 3], onNodes: [1, 2, 4], endsOnNodes: [1, 2, 4] },
    {
      title: "stays far if only far nodes are better",
      ranks: [4, 4, 1, 3],
      onNodes: [3, 4, 4],
      endsOnNodes: [3, 4, 4],
    },
    { title: "stays if no client has a side", sides: [], onNodes: [1, 3, 4], endsOnNodes: [1, 3, 4] },
  ])("$title", async ({ endsOnNodes, codes, ...layout }) => {
    const { model, nodesAfterMinutes } = spreading({ replacesOnNode: 1, group: WITH_SPREAD, ...layout });
    expect(await nodesAfterMinutes(12)).toEqual(endsOnNodes);
    const isWellPlaced = expect.stringMatching(/^(far-by-design|ranks-count-alike)$/);
    expect(await model.stayCodes()).toEqual(codes ?? [isWellPlaced]);
    if (endsOnNodes.join() === layout.onNodes.join()) expect(model.calls).toEqual([]);
  });

  test("waits five minutes when a node that was far by design gets rank 6 without being faulty", async () => {
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 3], replacesOnNode: 4, group: WITH_SPREAD });
    expect([await nodesAfterMinutes(20), await model.stayCodes()]).toEqual([[1, 2, 3], ["far-by-design"]]);
    Object.assign(model, { ranks: [1, 1, 6, 3], sides: ["near", "near", "none", "far"] });
    expect([await nodesAfterMinutes(4.5), await nodesAfterMinutes(2)]).toEqual([
      [1, 2, 3],
      [1, 2, 4],
    ]);
  });

  test("does not take room on a better far node for room on the near side", async () => {
    const { model, job, nodesAfterMinutes } = spreading({
      ranks: [1, 1, 2, 3],
      onNodes: [4, 4, 4],
      group: WITH_SPREAD,
    });
    job.fitsOn = (id) => id === "client-3";
    expect([await nodesAfterMinutes(7), await model.stayCodes()]).toEqual([[4, 4, 4], ["no-room-on-better-nodes"]]);
  });

  test("counts an inward move that ends on a better far node as a miss", async () => {
    const { model, nodesAfterMinutes } = spreading({ ranks: [1, 1, 2, 3], onNodes: [4, 4, 4], group: WITH_SPREAD });
    expect([await nodesAfterMinutes(12), await model.stayCodes()]).toEqual([[3, 4, 4], ["retry-backoff"]]);
  });

  test("is not held back by a rank that the clients' properties still show", async () => {
    const group = { ...WITH_SPREAD, Affinities: [...WITH_SPREAD.Affinities, SSD] };
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 3, 4], replacesOnNode: 2, group });
    for (const n of [1, 2]) model.client(n).properties = new Map([[RANKS, "6"]]);
    expect(await nodesAfterMinutes(7)).toEqual([1, 2, 4]);
  });
});

describe("a group with the plain blocks", () => {
  test("gathers on the best nodes, although its guard is a spread", async () => {
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 3], replacesOnNode: 1, group: PLAIN });
    for (const [i, rank] of model.ranks.entries()) model.client(i + 1).properties = new Map([[RANKS, String(rank)]]);
    expect(await nodesAfterMinutes(7)).toEqual([1, 1, 2]);
  });
});

describe("surplusSide", () => {
  const surplus = (count: number, near: number) =>
    surplusSide(count, Array<Side>(count).fill("far").fill("near", 0, near));

  test.each([
    [1, "far none"],
    [2, "far none near"],
    [3, "far far none near"],
    [4, "far far none none near"],
    [6, "far far far none none near near"],
  ])("of a group of %i, with 0, 1 and more allocations near, is: %s", (count, expected) => {
    expect(Array.from({ length: count + 1 }, (_, near) => surplus(count, near) ?? "none").join(" ")).toBe(expected);
  });

  test("never changes to the other side by one move", () => {
    for (let count = 1; count <= 40; count++)
      for (let near = 0; near < count; near++)
        expect([surplus(count, near), surplus(count, near + 1)]).not.toEqual(["far", "near"]);
  });
});

describe("an inward move", () => {
  test.each<Layout & { title: string; endsOnNodes: number[] }>([
    { title: "takes a group of one inwards", onNodes: [3], endsOnNodes: [1] },
    {
      title: "fills a lone best node up to half",
      ranks: [1, 2, 2, 2],
      sides: ["near", "far", "far", "far"],
      onNodes: [1, 2, 3, 4],
      endsOnNodes: [1, 1, 3, 4],
    },
    {
      title: "does not count an unconfirmed side",
      sides: ["near", "near", "far", "unconfirmed far"],
      onNodes: [3, 3, 3, 4, 4, 4],
      endsOnNodes: [3, 3, 3, 4, 4, 4],
    },
  ])("$title", async ({ endsOnNodes, ...layout }) => {
    expect(await spreading({ replacesOnNode: 1, ...layout }).nodesAfterMinutes(12)).toEqual(endsOnNodes);
  });

  test("uses the new sides right after a failover, although the clients' properties show the old ones", async () => {
    const Constraints = [{ LTarget: "${meta.rack}", Operand: "distinct_property", RTarget: "3" }];
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 3], group: { Constraints } });
    for (const n of [1, 2, 3, 4])
      model.client(n).properties = new Map([
        [SPREAD.Attribute, n < 3 ? "near" : "far"],
        ["${meta.rack}", "r1"],
      ]);
    expect([await nodesAfterMinutes(6), await model.stayCodes()]).toEqual([[1, 2, 3], ["far-by-design"]]);
    Object.assign(model, {
      ranks: [3, 3, 1, 1],
      sides: ["far", "far", "near", "near"],
      target: { id: "second", isFollowedQuickly: true },
    });
    expect([await nodesAfterMinutes(3), await model.stayCodes()]).toEqual([[2, 3, 3], ["far-by-design"]]);
  });
});

describe("an outward move", () => {
  test("leaves the most crowded client after the usual wait, even after a failover, until three quarters are near", async () => {
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 1, 2, 2, 2, 2] });
    model.target = { id: "second", isFollowedQuickly: true };
    expect([await nodesAfterMinutes(4.5), await model.stayCodes()]).toEqual([
      [1, 1, 2, 2, 2, 2],
      ["waiting-to-spread"],
    ]);
    expect(await nodesAfterMinutes(3)).toEqual([1, 1, 2, 2, 3, 3]);
    expect((await model.ledger()).actions[0]?.reason).toContain(
      "Too many of its group's allocations ran in the same zone as the target of policy near.",
    );
    await nodesAfterMinutes(32);
    expect([model.calls.length, (await model.ledger()).following?.groupAttempts]).toEqual([2, []]);
  });

  test("does not pass over the most crowded client because its allocations are newer", async () => {
    const { live, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 2] });
    await nodesAfterMinutes(3);
    for (const allocation of live().slice(1)) allocation.id += "-new";
    expect(await nodesAfterMinutes(3)).toEqual([1, 2, 3]);
  });

  test("also applies to allocations that wait in vain for a better near client", async () => {
    const { job, nodesAfterMinutes } = spreading({ ranks: [1, 3, 3, 3], onNodes: [2, 2] });
    job.fitsOn = (id) => id !== "client-1";
    expect(await nodesAfterMinutes(6)).toEqual([2, 3]);
  });

  test.each<Partial<Layout> & { title: string; codes: string[]; change?: (model: EligibilityModel) => unknown }>([
    { title: "in a group of one", onNodes: [1], codes: [] },
    { title: "without the spread", group: PLAIN, codes: [] },
    {
      title: "for a spread with targets",
      group: { Spreads: [{ ...SPREAD, SpreadTarget: [{ Value: "near", Percent: 90 }] }] },
      codes: [],
    },
    { title: "with mixed blocks", group: { Affinities }, codes: [] },
    { title: "for another policy's sides", group: { Spreads: [{ Attribute: sideAttribute("other") }] }, codes: [] },
    {
      title: "if only the survivors are near",
      ranks: [1, 1, 3, 5],
      sides: ["near", "near", "far", "none"],
      onNodes: [1, 1, 2, 4, 4, 4],
      codes: [],
    },
    { title: "while the target is missing", change: (model) => (model.target = undefined), codes: [] },
    { title: "in a single zone", sides: ["near", "near", "near", "near"], codes: ["no-far-node"] },
    {
      title: "for a borrowed side",
      sides: ["near", "near", "unconfirmed far", "none"],
      change: (model) => (model.borrowerNodes = [3]),
      codes: ["no-far-node"],
    },
    {
      title: "into another pool",
      sides: ["near", "near", "far", "none"],
      change: (model) => (model.client(3).pool = "gpu"),
      codes: ["no-far-node"],
    },
    { title: "during a pause", change: (model) => (model.pause.isPaused = true), codes: ["paused"] },
    {
      title: "without room",
      change: (model) => (model.jobs.get("api")!.hasRoom = false),
      codes: ["no-room-on-far-nodes"],
    },
    {
      title: "during a deployment",
      change: (model) => (model.jobs.get("api")!.deployment = "running"),
      codes: ["deploying"],
    },
    {
      title: "beside a far client that is too busy to measure",
      change: (model) => (model.hosts.get("node-4")!.isTooBusy = true),
      codes: ["busy-node"],
    },
    {
      title: "beside an unresponsive client",
      change: (model) => model.setNode(4, "unresponsive"),
      codes: ["unresponsive-node"],
    },
    {
      title: "beside a dead client that the leader never saw",
      sides: ["near", "near", "far", "unconfirmed near"],
      codes: ["unresponsive-node"],
    },
    {
      title: "against the job's own affinity",
      group: { Affinities: [...WITH_SPREAD.Affinities, SSD] },
      onNodes: [1, 1],
      change: (model) => (model.client(1).properties = new Map([["${meta.disk}", "ssd"]])),
      codes: ["own-rules"],
    },
  ])("does not happen $title", async ({ change, codes, ...layout }) => {
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 2], ...layout });
    change?.(model);
    await nodesAfterMinutes(7);
    expect([model.calls, await model.stayCodes()]).toEqual([[], codes]);
  });

  test.each<[string, (model: EligibilityModel) => unknown]>([
    ["takes no work", (model) => model.drainNode(4)],
    ["has lost its side", (model) => (model.sides = ["near", "near", "far", "none"])],
    ["is in another pool", (model) => (model.client(4).pool = "gpu")],
  ])("is not held up by an unresponsive client that %s", async (_, change) => {
    const { model, nodesAfterMinutes } = spreading({
      onNodes: [1, 2, 2],
      sides: ["near", "near", "far", "unconfirmed far"],
    });
    model.setNode(4, "unresponsive");
    expect(await nodesAfterMinutes(6)).toEqual([1, 2, 2]);
    change(model);
    expect(await nodesAfterMinutes(1)).toEqual([1, 2, 3]);
  });

  test("needs one far client with room that was healthy for the whole wait", async () => {
    const { model, job, nodesAfterMinutes } = spreading({ onNodes: [1, 2] });
    job.fitsOn = (id) => id === "client-3";
    await nodesAfterMinutes(4);
    model.setNode(3, "unresponsive");
    await nodesAfterMinutes(0.5);
    model.setNode(3, "good");
    expect(await nodesAfterMinutes(4.5)).toEqual([1, 2]);
    expect(await nodesAfterMinutes(1.5)).toEqual([2, 3]);
  });

  test("begins its wait again after a gap in which the leader could not see the far client", async () => {
    const { model, nodesAfterMinutes } = spreading({ onNodes: [1, 2] });
    await nodesAfterMinutes(4);
    model.answers.view = false;
    await nodesAfterMinutes(2);
    model.answers.view = true;
    expect(await nodesAfterMinutes(4.5)).toEqual([1, 2]);
    expect(await nodesAfterMinutes(1.5)).toEqual([2, 3]);
  });

  test("needs a far client that distinct_hosts leaves free", async () => {
    const Constraints = [{ LTarget: "", Operand: "distinct_hosts", RTarget: "true" }];
    const layout = { ranks: [1, 1, 1, 1, 3, 3] as Rank[], onNodes: [1, 2, 3, 4, 5], replacesOnNode: 6 };
    const { model, nodesAfterMinutes } = spreading({
      ...layout,
      sides: ["near", "near", "near", "near", "far", "none"],
      group: { Constraints },
    });
    expect([await nodesAfterMinutes(7), model.calls, await model.stayCodes()]).toEqual([
      [1, 2, 3, 4, 5],
      [],
      ["far-by-design", "no-far-node"],
    ]);
    model.sides = ["near", "near", "near", "near", "far", "far"];
    expect([await nodesAfterMinutes(6), model.plannedOn]).toEqual([[2, 3, 4, 5, 6], [["client-6"]]]);
  });

  test("crosses datacenters unless the job forbids it, and names the key", async () => {
    const { model, job, nodesAfterMinutes } = spreading({ onNodes: [1, 2] });
    model.target = { id: "first", isFollowedQuickly: false, isNear: true };
    for (const n of [3, 4]) model.client(n).datacenter = "dc2";
    job.fields = { Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "false" } };
    expect(await nodesAfterMinutes(6)).toEqual([1, 2]);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain("ibrl_cross_datacenters keeps the group");
    job.fields = {};
    expect(await nodesAfterMinutes(1)).toEqual([2, 3]);
  });

  test("says that it waits, and not that there is no room, while a far client has not proven itself", async () => {
    const { model, job, nodesAfterMinutes } = spreading({ onNodes: [1, 2] });
    job.fitsOn = (id) => id === "client-4";
    model.client(4).isEligible = false;
    await nodesAfterMinutes(6);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain("does not fit on node-3: memory exhausted");
    model.client(4).isEligible = true;
    expect([await nodesAfterMinutes(1), await model.stayCodes()]).toEqual([[1, 2], ["waiting-to-spread"]]);
  });

  test("ends after three misses, also under the next leader, and leaves the tries for an inward move", async () => {
    const { model, job, nodesAfterMinutes } = spreading({ onNodes: [1, 2, 2], replacesOnNode: 2 });
    await nodesAfterMinutes(40);
    model.startFollowingLeader();
    await nodesAfterMinutes(50);
    expect([model.calls.length, await model.stayCodes()]).toEqual([3, ["too-many-misses"]]);
    Object.assign(model, { ranks: [1, 2, 2, 2], sides: ["near", "far", "far", "far"] });
    job.replacesOnNode = 1;
    expect(await nodesAfterMinutes(8)).toEqual([1, 1, 2]);
  });
});

describe("an outward move to a far client that has been faulty", () => {
  /** Lets the only far client fail `faults` times, and returns for how many minutes it then gets no work. */
  async function waitAfter(faults: number, { isAvoided = true, restMinutes = 0 } = {}) {
    const { model, nodesAfterMinutes } = spreading({
      ranks: [1, 1, 3],
      sides: ["near", "near", "far"],
      onNodes: [1, 2],
      group: WITH_SPREAD,
    });
    const fail = async () => {
      Object.assign(model, { ranks: [1, 1, 6], sides: ["near", "near", "none"] }).setNode(
        3,
        isAvoided ? "bad" : "good",
      );
      await nodesAfterMinutes(1);
      // The rank outlasts the finding, and both are one fault.
      model.setNode(3, "good");
      await nodesAfterMinutes(0.5);
      Object.assign(model, { ranks: [1, 1, 3], sides: ["near", "near", "far"] });
    };
    model.pause.isPaused = true;
    await nodesAfterMinutes(2);
    for (let earlier = 1; earlier < faults; earlier++) {
      await fail();
      await nodesAfterMinutes(2);
    }
    await model.passSeconds(60 * restMinutes);
    await fail();
    model.pause.isPaused = false;
    await nodesAfterMinutes(1);
    const reason = (await model.ledger()).following?.stays[0]?.reason;
    let minutes = 1;
    while (minutes < 70 && !(await nodesAfterMinutes(1)).includes(3)) minutes++;
    return { minutes, reason, stoppedAt: new Date(model.time.nowMs() - 60_000).toISOString().slice(11, 16) };
  }

  test.each([
    [1, 5],
    [2, 10],
    [3, 20],
    [6, 60],
  ])("waits after fault %i for %i healthy minutes, and names the time", async (faults, expected) => {
    const { minutes, reason, stoppedAt } = await waitAfter(faults);
    expect([minutes, reason?.includes("repeated faults")]).toEqual([expected, faults > 1]);
    expect(reason).toContain(`after ${stoppedAt}`);
  });

  test("counts a poor rank without a finding about the client", async () => {
    expect((await waitAfter(2, { isAvoided: false })).minutes).toBe(10);
  });

  test("forgets a fault after six hours", async () => {
    expect((await waitAfter(3, { restMinutes: 360 })).minutes).toBe(5);
  });
});

describe("an outward move whose replacement fails", () => {
  /** Each replacement runs on a far client for `runsMinutes`, fails, and is rescheduled to where its group was. */
  function failingFar(runsMinutes: number) {
    const setting = spreading({ onNodes: [1, 2, 2], group: WITH_SPREAD });
    const { job, live, nodesAfterMinutes } = setting;
    const failFor = async (minutes: number) => {
      for (let passed = 0; passed < minutes; passed++) {
        await nodesAfterMinutes(1);
        const far = live().find(({ clientId }) => clientId === "client-3");
        if (far === undefined) continue;
        await nodesAfterMinutes(runsMinutes);
        job.allocations.push({ ...far, id: `${far.id}-again`, clientId: "client-2" });
        Object.assign(far, { isLive: false, fields: { ClientStatus: "failed" } });
      }
    };
    return { ...setting, failFor };
  }

  test.each([0, 2])("is tried three times per version of the job, if it runs for %i more minutes", async (minutes) => {
    const { model, job, live, nodesAfterMinutes, failFor } = failingFar(minutes);
    await failFor(50);
    model.startFollowingLeader();
    await failFor(100);
    expect([model.calls.length, await model.stayCodes()]).toEqual([3, ["too-many-misses"]]);
    expect((await model.ledger()).following?.stays[0]?.reason).toContain("after the job's next deployment");
    job.version++;
    for (const allocation of live()) allocation.jobVersion++;
    expect(await nodesAfterMinutes(2)).toEqual([1, 2, 3]);
  });
});

describe("a miss on a poor client", () => {
  const OWN_SPREAD = { ...PLAIN, Spreads: [...PLAIN.Spreads, { Attribute: "${meta.rack}" }] };

  function missing(group: object, { isAvoided = true, replacesOnNode = 3 } = {}) {
    const setting = spreading({
      ranks: [1, 1, 6, 6],
      sides: ["near", "near", "none", "none"],
      onNodes: [1, 1, 2, 3, 3],
      replacesOnNode,
      group,
    });
    if (isAvoided) for (const n of [3, 4]) setting.model.setNode(n, "bad");
    return setting;
  }

  test.each([
    { title: "no guard", group: UNGUARDED },
    { title: "an even spread over the sides", group: EVEN_SIDES },
    { title: "a spread of its own", group: OWN_SPREAD },
    { title: "no guard, although the client has no finding", group: UNGUARDED, isAvoided: false },
    { title: "no guard, if it ends on a second poor client", group: UNGUARDED, replacesOnNode: 4 },
  ])("holds for an hour a group with $title", async ({ group, ...options }) => {
    const { model, nodesAfterMinutes } = missing(group, options);
    await nodesAfterMinutes(30);
    model.startFollowingLeader();
    await nodesAfterMinutes(30);
    expect([model.calls.length, await model.stayCodes()]).toEqual([1, ["poor-node-chosen"]]);
    await nodesAfterMinutes(8);
    expect(model.calls).toHaveLength(2);
  });

  test.each([PLAIN, WITH_SPREAD])("is repeated within minutes with the guard", async (group) => {
    const { model, nodesAfterMinutes } = missing(group);
    await nodesAfterMinutes(40);
    expect([model.calls.length, await model.stayCodes()]).toEqual([5, ["too-many-misses"]]);
  });

  test("is repeated four times without the guard", async () => {
    const { model, nodesAfterMinutes } = missing(UNGUARDED);
    await nodesAfterMinutes(320);
    expect([model.calls.length, await model.stayCodes()]).toEqual([5, ["too-many-misses"]]);
  });

  test("still counts when the client's fault returns within the hour", async () => {
    const { model, nodesAfterMinutes } = missing(UNGUARDED);
    await nodesAfterMinutes(4);
    Object.assign(model, { ranks: [1, 1, 1, 6] }).setNode(3, "good");
    await nodesAfterMinutes(35);
    Object.assign(model, { ranks: [1, 1, 6, 6] }).setNode(3, "bad");
    await nodesAfterMinutes(10);
    expect(model.calls).toHaveLength(1);
  });

  test("keeps the group neither on another faulty client, nor on one that has become ineligible", async () => {
    const { model, job, nodesAfterMinutes } = spreading({
      ranks: [1, 1, 6, 1],
      sides: [],
      onNodes: [1, 1, 2, 3, 4],
      group: UNGUARDED,
    });
    model.setNode(3, "bad");
    await nodesAfterMinutes(5);
    job.replacesOnNode = 1;
    Object.assign(model, { ranks: [1, 1, 6, 6] }).setNode(4, "bad");
    expect(await nodesAfterMinutes(3)).toEqual([1, 1, 1, 2, 3]);
    model.drainNode(3);
    expect(await nodesAfterMinutes(2)).toEqual([1, 1, 1, 1, 2]);
  });
});

describe("a miss of an inward move", () => {
  test.each<Layout & { title: string; stops: number }>([
    { title: "the only near client runs as many", onNodes: [1, 2, 3], replacesOnNode: 2, stops: 1 },
    { title: "the only near client runs fewer", onNodes: [1, 3, 3], stops: 3 },
    {
      title: "there are two near clients",
      ranks: [1, 1, 3, 3],
      sides: ["near", "near", "far", "far"],
      onNodes: [1, 3, 4],
      replacesOnNode: 3,
      stops: 3,
    },
  ])("allows $stops stops in all if $title", async ({ stops, ...layout }) => {
    const { model, nodesAfterMinutes } = spreading({
      ranks: [1, 2, 2],
      sides: ["near", "far", "far"],
      group: WITH_SPREAD,
      ...layout,
    });
    await nodesAfterMinutes(80);
    expect([model.calls.length, await model.stayCodes()]).toEqual([stops, ["too-many-misses"]]);
  });
});
