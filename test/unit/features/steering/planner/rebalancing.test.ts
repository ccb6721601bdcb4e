/** Tests in virtual time how the placement leader evens out a group. */
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { encodeLedger } from "../../../../../src/features/steering/ledger.js";
import {
  guardSpread,
  healthyAffinity,
  rankAffinities,
  sideSpread,
} from "../../../../../src/features/steering/ranks/blocks.js";
import { type Rank, sideAttribute } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel, type ModelSide } from "../../../../harness/eligibility-model.js";

const ZONE = "${meta.zone}";
const CLIENT = "${node.unique.id}";
const spreadOn = (Attribute: string, percents: Record<string, number> = {}) => ({
  Attribute,
  SpreadTarget: Object.entries(percents).map(([Value, Percent]) => ({ Value, Percent })),
});
const BY_ZONE = { Spreads: [spreadOn(ZONE)] };
const PLAIN = { Affinities: rankAffinities("near"), Spreads: [guardSpread("near")] };
const WITH_SPREAD = {
  Affinities: [healthyAffinity("near")],
  Spreads: [sideSpread("near"), guardSpread("near", { spread: true })],
};

const THREE_ZONES = ["a", "a", "b", "b", "c", "c"];

interface Setting {
  onNodes: number[];
  /** Each node's zone, or null if it has none. */
  zones?: (string | null)[];
  group?: object;
  fields?: object;
  /** Without ranks, the leader has no policy. */
  ranks?: Rank[];
  sides?: ModelSide[];
  followsRanks?: boolean;
  rebalance?: string;
  /** Nomad's choice for each replacement. By default, it takes the emptiest target of the last plan. */
  landsOn?: number;
}

function cluster({ onNodes, zones = THREE_ZONES, group = BY_ZONE, ranks, sides = [], landsOn, ...options }: Setting) {
  const model = Object.assign(new EligibilityModel(zones.length), { ranks, sides });
  zones.forEach((zone, i) => {
    model.client(i + 1).properties = new Map([[CLIENT, `${i}`], ...(zone === null ? [] : [[ZONE, zone] as const])]);
  });
  const rebalance = options.followsRanks ? {} : { rebalance: "true" };
  const job = model.addJobOnNodes("api", onNodes, { hasMeta: false, group, ...rebalance, ...options });
  const live = () => job.allocations.filter(({ isLive }) => isLive);
  const countOn = (id: string) => live().filter(({ clientId }) => clientId === id).length;
  model.beforeCall = () => {
    const [emptiest] = model.plannedOn.at(-1)!.toSorted((a, b) => countOn(a) - countOn(b));
    job.replacesOnNode = landsOn ?? Number(emptiest?.slice(7));
  };
  model.startFollowingLeader();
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
  const reason = async () => (await model.ledger()).following?.stays[0]?.reason;
  return { model, job, live, nodesAfterMinutes, reason };
}

const UNEVEN = { onNodes: [1, 1, 2, 3, 4, 4] };
const ONE_ON_EACH = [1, 2, 3, 4, 5, 6];

describe("rebalancing", () => {
  test("spreads a job without a policy over a zone that has returned, after five minutes", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    expect([await nodesAfterMinutes(4.5), await model.stayCodes()]).toEqual([UNEVEN.onNodes, ["waiting-to-rebalance"]]);
    expect([await nodesAfterMinutes(4), await model.stayCodes(), model.errors]).toEqual([ONE_ON_EACH, [], []]);
    expect((await model.ledger()).actions[0]?.reason).toContain("not spread out as the job's spread blocks ask");
  });

  test.each<Setting & { title: string; stops: number }>([
    { title: "zones that are one allocation apart", onNodes: [1, 2, 3, 4, 5], stops: 0 },
    { title: "a spread in the job", ...UNEVEN, group: {}, fields: BY_ZONE, stops: 2 },
    {
      title: "a spread over the clients",
      onNodes: [1, 1, 2, 2, 3, 4],
      group: { Spreads: [spreadOn(CLIENT)] },
      stops: 2,
    },
    { title: "a client with less than half, without that spread", onNodes: [1, 1, 3, 3, 5, 5], stops: 0 },
    { title: "a crowded client, without any block", onNodes: [1, 1, 1, 1, 2, 3], group: {}, stops: 2 },
    { title: "a crowded client beside no empty one", onNodes: [1, 1, 1, 2], zones: ["a", "a"], stops: 0 },
    {
      title: "a crowded client whose empty peers would skew the spread",
      onNodes: [1, 1, 2, 3],
      zones: ["a", "b", "b", "b"],
      stops: 0,
    },
    {
      title: "clients without the attribute",
      onNodes: [1, 2, 3, 4, 5],
      zones: ["a", "a", "b", "b", null, null],
      stops: 0,
    },
    {
      title: "targets that are met",
      onNodes: [1, 1, 2, 2, 3],
      group: { Spreads: [spreadOn(ZONE, { a: 80 })] },
      stops: 0,
    },
    {
      title: "targets that are not",
      onNodes: [1, 3, 4, 5, 6],
      group: { Spreads: [spreadOn(ZONE, { a: 60 })] },
      stops: 2,
    },
    {
      title: "the job's targets, which beat the group's",
      onNodes: [1, 2, 3, 4, 5],
      group: { Spreads: [spreadOn(ZONE, { c: 100 })] },
      fields: { Spreads: [spreadOn(ZONE, { a: 40, b: 40, c: 20 })] },
      stops: 0,
    },
    {
      title: "an affinity against the empty zone",
      onNodes: [1, 2, 3, 4, 4],
      group: { ...BY_ZONE, Affinities: [{ LTarget: ZONE, Operand: "=", RTarget: "c", Weight: -50 }] },
      stops: 0,
    },
    ...[
      { Operand: "regexp", RTarget: "^a$" },
      { Operand: "set_contains_any", RTarget: "a,d" },
      { Operand: "<", RTarget: "b" },
      { Operand: "=", RTarget: "${meta.home}" },
    ].flatMap((test) => {
      const group = { Affinities: [{ LTarget: ZONE, Weight: 100, ...test }] };
      const crowded = `a crowded client with an affinity ${test.Operand} ${test.RTarget}`;
      return [
        { title: `${crowded}, alone in its zone`, onNodes: [1, 1, 1, 1], zones: ["a", "b", "c"], group, stops: 0 },
        { title: `${crowded}, beside an equal one`, onNodes: [1, 1, 1, 1], zones: ["a", "a", "b"], group, stops: 1 },
      ];
    }),
    ...[
      { a: 50, b: 50 },
      { a: 50, b: 50, c: 0 },
    ].map((percents) => ({
      title: `an empty zone without a share in ${JSON.stringify(percents)}, while zone b is down`,
      onNodes: [1, 1, 1, 2, 2, 2],
      zones: ["a", "a", "c", "c"],
      group: { Spreads: [spreadOn(ZONE, percents)] },
      stops: 0,
    })),
    {
      title: "a zone without a share that the group can leave",
      onNodes: [1, 2, 3, 5],
      group: { Spreads: [spreadOn(ZONE, { a: 50, b: 50 })] },
      stops: 1,
    },
    { title: "a group that opts out", ...UNEVEN, group: { ...BY_ZONE, Meta: { ibrl_rebalance: "false" } }, stops: 0 },
    { title: "a pair without ibrl_min_healthy", onNodes: [1, 1], stops: 1 },
    {
      title: "a group of one",
      onNodes: [1],
      group: { Spreads: [spreadOn(ZONE, { c: 100 })], Meta: { ibrl_min_healthy: "0" } },
      stops: 0,
    },
  ])("makes $stops stops for $title", async ({ stops, ...setting }) => {
    const { model, nodesAfterMinutes } = cluster(setting);
    await nodesAfterMinutes(9);
    expect([model.calls.length, await model.stayCodes()]).toEqual([stops, []]);
  });

  test.each([
    { Meta: {}, endsOnNodes: [1, 2, 3, 4, 5, 6] },
    { Meta: { ibrl_cross_datacenters: "false" }, endsOnNodes: [1, 1, 2, 3, 4, 4] },
  ])("crosses datacenters unless a key forbids it: %j", async ({ Meta, endsOnNodes }) => {
    const { model, nodesAfterMinutes } = cluster({ ...UNEVEN, group: { ...BY_ZONE, Meta } });
    for (const n of [5, 6]) model.client(n).datacenter = "dc2";
    expect(await nodesAfterMinutes(9)).toEqual(endsOnNodes);
  });

  test("neither plans nor waits for clients that the constraints rule out", async () => {
    const Constraints = [{ LTarget: ZONE, Operand: "!=", RTarget: "c" }];
    const { model, nodesAfterMinutes } = cluster({ onNodes: [1, 1, 2, 2, 3, 4], group: { ...BY_ZONE, Constraints } });
    model.excludedNodes = [5, 6];
    model.setNode(5, "bad");
    model.client(6).isDraining = true;
    expect([await nodesAfterMinutes(9), model.plannedOn]).toEqual([[1, 2, 2, 3, 3, 4], [["client-3", "client-4"]]]);
  });

  test("does not exclude a returning client for long, although it registers without its drivers", async () => {
    const Constraints = [{ LTarget: ZONE, Operand: "is_set", RTarget: "" }];
    const { model, nodesAfterMinutes } = cluster({
      onNodes: [1, 1, 2],
      zones: ["a", "a", "b"],
      group: { ...BY_ZONE, Constraints },
    });
    model.excludedNodes = [3];
    model.setNode(3, "unresponsive");
    await nodesAfterMinutes(1);
    model.setNode(3, "good");
    await nodesAfterMinutes(0.5);
    model.excludedNodes = [];
    expect(await nodesAfterMinutes(7)).toEqual([1, 2, 3]);
  });

  test("names the clients without room, and what the allocation needs", async () => {
    const task = (CPU: number, MemoryMB: number, Lifecycle?: object) => ({
      Name: "main",
      Resources: { CPU, MemoryMB },
      Lifecycle,
    });
    const Tasks = [
      task(500, 256),
      task(100, 1_024, { Hook: "prestart" }),
      task(50, 32, { Hook: "prestart", Sidecar: true }),
    ];
    const { job, nodesAfterMinutes, reason } = cluster({ ...UNEVEN, group: { ...BY_ZONE, Tasks } });
    job.hasRoom = false;
    await nodesAfterMinutes(6);
    expect(await reason()).toBe(
      "The allocation does not fit on node-5 and node-6: memory exhausted. It needs 550 MHz of CPU and 1056 MB of memory. " +
        "See docs/how-to/troubleshoot.md#make-room.",
    );
  });

  test("finishes a move that release 0.13 has stored without a goal, before it begins the next", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    await model.passSeconds(320);
    const { moves, actions } = await model.ledger();
    expect(moves).toMatchObject([{ goal: "spread", rankReason: expect.any(String) as string }]);
    for (const move of moves) delete move.goal;
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ notes: [], actions, moves }));
    model.startFollowingLeader();
    await model.passSeconds(240);
    expect([model.calls.length, await nodesAfterMinutes(7)]).toEqual([1, ONE_ON_EACH]);
  });

  test("records one move in a dry run, and makes none", async () => {
    const { model, nodesAfterMinutes } = cluster({ ...UNEVEN, rebalance: "dry-run" });
    expect([await nodesAfterMinutes(9), await model.stayCodes()]).toEqual([UNEVEN.onNodes, ["dry-run"]]);
    expect((await model.ledger()).following?.dryRuns).toHaveLength(1);
  });
});

describe("rebalancing a group that follows", () => {
  const CROWDED: Setting = {
    onNodes: [1, 1, 1, 3, 4, 5],
    ranks: [1, 1, 3, 3, 3, 3],
    sides: ["near", "near", "far", "far", "far", "far"],
    followsRanks: true,
  };

  test.each<Partial<Setting> & { title: string; endsOnNodes: number[] }>([
    { title: "within its side", group: WITH_SPREAD, endsOnNodes: [1, 1, 2, 3, 4, 5] },
    { title: "not if it opts out", group: WITH_SPREAD, rebalance: "false", endsOnNodes: [1, 1, 1, 3, 4, 5] },
    {
      title: "not in its dry run",
      group: { ...WITH_SPREAD, Meta: { ibrl_follow_ranks: "dry-run" } },
      endsOnNodes: [1, 1, 1, 3, 4, 5],
    },
    {
      title: "not onto the other side",
      group: WITH_SPREAD,
      sides: ["near", "far", "far", "far", "far", "far"],
      endsOnNodes: [1, 1, 1, 3, 4, 5],
    },
    { title: "within its rank", group: PLAIN, onNodes: [1, 1, 1], endsOnNodes: [1, 1, 2] },
    {
      title: "not onto a worse rank",
      group: PLAIN,
      onNodes: [1, 1, 1],
      ranks: [1, 2, 3, 3, 3, 3],
      endsOnNodes: [1, 1, 1],
    },
    { title: "not if it has no policy's blocks", group: BY_ZONE, endsOnNodes: [1, 1, 1, 3, 4, 5] },
    {
      title: "not for a spread over the sides that has lost its affinity",
      group: { Spreads: [spreadOn(sideAttribute("near"))] },
      rebalance: "true",
      onNodes: [1, 2, 3, 4, 5],
      endsOnNodes: [1, 2, 3, 4, 5],
    },
  ])("happens $title", async ({ endsOnNodes, ...setting }) => {
    const { model, nodesAfterMinutes } = cluster({ ...CROWDED, ...setting });
    for (const [i, client] of [...model.clients.values()].entries())
      client.properties = new Map([...client.properties, [sideAttribute("near"), i < 5 ? "near" : "far"]]);
    expect(await nodesAfterMinutes(7)).toEqual(endsOnNodes);
  });

  test("waits while the policy's target is missing", async () => {
    const { model, nodesAfterMinutes } = cluster({ ...CROWDED, group: PLAIN, onNodes: [1, 1, 1] });
    model.target = undefined;
    expect([await nodesAfterMinutes(7), await model.stayCodes()]).toEqual([[1, 1, 1], ["ranks-unknown"]]);
  });

  test("lets a move toward a better rank go first", async () => {
    const { model, nodesAfterMinutes } = cluster({
      ...CROWDED,
      group: PLAIN,
      onNodes: [1, 1, 1, 3],
      ranks: [1, 1, 1, 1, 3, 3],
    });
    await nodesAfterMinutes(3);
    model.ranks = [1, 1, 3, 1, 3, 3];
    await nodesAfterMinutes(4);
    expect([model.calls, await model.stayCodes()]).toEqual([[], ["waiting", "other-moves-first"]]);
    await nodesAfterMinutes(3);
    expect(model.calls.slice(0, 2)).toEqual(["stop api-3", "stop api-0"]);
  });
});

describe("rebalancing waits", () => {
  test("until five minutes after a drain, whose outage is no fault", async () => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    for (let drains = 0; drains < 3; drains++) {
      Object.assign(model.client(5), { isDraining: true, isEligible: false });
      await nodesAfterMinutes(drains === 0 ? 7 : 1);
      expect(await reason()).toBe("The move waits until the drain of node-5 has ended.");
      model.setNode(5, "unresponsive");
      Object.assign(model.client(5), { isDraining: false, isEligible: true });
      await nodesAfterMinutes(0.5);
      model.setNode(5, "good");
      await nodesAfterMinutes(0.5);
    }
    expect([await nodesAfterMinutes(4), await nodesAfterMinutes(3)]).toEqual([UNEVEN.onNodes, ONE_ON_EACH]);
  });

  test("after a drain that began and ended between two rounds", async () => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    await nodesAfterMinutes(4);
    model.drainNode(6);
    expect(await nodesAfterMinutes(4.5)).toEqual(UNEVEN.onNodes);
    expect(await reason()).toContain("node-6 has just been drained");
    expect(await nodesAfterMinutes(3)).toEqual([1, 2, 3, 4, 5, 5]);
  });

  test("after the drain of a client that is then purged", async () => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    model.client(6).isDraining = true;
    await nodesAfterMinutes(7);
    model.clients.delete("client-6");
    expect(await nodesAfterMinutes(4)).toEqual(UNEVEN.onNodes);
    expect(await reason()).toContain("node-6 has just been drained");
    expect(await nodesAfterMinutes(3)).toEqual([1, 2, 3, 4, 5, 5]);
  });

  test("while Nomad could choose a faulty client, and for each client that has returned", async () => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    model.setNode(6, "bad");
    expect([await nodesAfterMinutes(7), await model.stayCodes()]).toEqual([UNEVEN.onNodes, ["faulty-node"]]);
    model.setNode(6, "good");
    expect(await nodesAfterMinutes(4.5)).toEqual(UNEVEN.onNodes);
    expect(await reason()).toContain("if node-6 stays healthy");
    expect(await nodesAfterMinutes(3)).toEqual(ONE_ON_EACH);
  });

  test("during a fault for which no single node is to blame, and for five minutes after it", async () => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    for (const n of [4, 5, 6]) model.hosts.get(`node-${n}`)!.sharesFault = true;
    expect([await nodesAfterMinutes(20), await model.stayCodes()]).toEqual([UNEVEN.onNodes, ["network-fault"]]);
    expect(await reason()).toContain("on hold during a network fault");
    for (const n of [4, 5, 6]) model.setNode(n, "good");
    expect(await nodesAfterMinutes(4.5)).toEqual(UNEVEN.onNodes);
    expect(await reason()).toMatch(/^Rebalancing waits until \S+ UTC, because a network fault has just ended/);
    expect(await nodesAfterMinutes(3)).toEqual(ONE_ON_EACH);
  });

  test("for a client that has returned, also with a move that has another target", async () => {
    const { model, nodesAfterMinutes } = cluster({ onNodes: [1, 1, 1, 1, 3, 3], zones: ["a", "a", "b", "c"] });
    model.setNode(4, "unresponsive");
    await nodesAfterMinutes(3);
    model.setNode(4, "good");
    expect(await nodesAfterMinutes(4.5)).toEqual([1, 1, 1, 1, 3, 3]);
    expect(await nodesAfterMinutes(4)).toEqual([1, 1, 3, 3, 4, 4]);
  });

  test.each([
    { group: PLAIN, endsOnNodes: [1, 1, 2] },
    { group: { ...PLAIN, Spreads: [...PLAIN.Spreads, ...BY_ZONE.Spreads] }, endsOnNodes: [1, 1, 1] },
  ])("for a faulty client unless the guard keeps work off it (case %#)", async ({ group, endsOnNodes }) => {
    const { model, nodesAfterMinutes } = cluster({
      onNodes: [1, 1, 1],
      zones: ["a", "a", "b"],
      ranks: [1, 1, 6],
      followsRanks: true,
      group,
    });
    model.setNode(3, "bad");
    expect(await nodesAfterMinutes(7)).toEqual(endsOnNodes);
  });

  const WITHOUT_SIDECAR = { condition: "unresponsive", isAliveWithoutSidecar: true } as const;

  test("for the usual five minutes for a rebuilt zone whose clients have no sidecar", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    for (const n of [5, 6]) model.hosts.set(`node-${n}`, WITHOUT_SIDECAR);
    expect([await nodesAfterMinutes(4.5), await nodesAfterMinutes(4)]).toEqual([UNEVEN.onNodes, ONE_ON_EACH]);
  });

  test("for five more minutes if the leader has seen those sidecars go", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    await nodesAfterMinutes(0.5);
    for (const n of [5, 6]) model.hosts.set(`node-${n}`, WITHOUT_SIDECAR);
    expect([await nodesAfterMinutes(9.5), await nodesAfterMinutes(4)]).toEqual([UNEVEN.onNodes, ONE_ON_EACH]);
  });

  test.each([
    { title: "that Consul does not list", host: undefined },
    { title: "that is down, or whose sidecar has no readable record", host: { condition: "unresponsive" } as const },
  ])("for ever for a client $title", async ({ host }) => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    for (const n of [5, 6]) {
      model.hosts.delete(`node-${n}`);
      if (host) model.hosts.set(`node-${n}`, host);
    }
    expect([await nodesAfterMinutes(12), model.plannedOn]).toEqual([UNEVEN.onNodes, []]);
  });

  test("for ever for a client without a sidecar, if the group has a policy", async () => {
    const crowded = {
      onNodes: [1, 1, 1],
      zones: ["a", "a"],
      ranks: [1, 5] as Rank[],
      followsRanks: true,
      group: PLAIN,
    };
    const { model, nodesAfterMinutes } = cluster(crowded);
    model.hosts.set("node-2", WITHOUT_SIDECAR);
    expect(await nodesAfterMinutes(12)).toEqual([1, 1, 1]);
  });

  test.each([[[6]], [[5, 6]]])("while the targets %j are too busy to measure, and five minutes more", async (busy) => {
    const { model, nodesAfterMinutes, reason } = cluster(UNEVEN);
    for (const n of busy) model.hosts.get(`node-${n}`)!.isTooBusy = true;
    expect(await nodesAfterMinutes(12)).toEqual(UNEVEN.onNodes);
    expect(await reason()).toContain(`the sidecar of node-${busy[0]} is too busy to measure`);
    for (const n of busy) model.setNode(n, "good");
    expect([await nodesAfterMinutes(4.5), await nodesAfterMinutes(4)]).toEqual([UNEVEN.onNodes, ONE_ON_EACH]);
  });

  test("not for a busy client that the group would leave", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    model.hosts.get("node-1")!.isTooBusy = true;
    expect(await nodesAfterMinutes(9)).toEqual(ONE_ON_EACH);
  });

  test("during a pause", async () => {
    const { model, nodesAfterMinutes } = cluster(UNEVEN);
    model.pause.isPaused = true;
    expect([await nodesAfterMinutes(7), await model.stayCodes()]).toEqual([UNEVEN.onNodes, ["paused"]]);
  });
});

describe("a miss of rebalancing", () => {
  test("rests the group for an hour, and the third until its rules change, also under a new leader", async () => {
    const { model, job, nodesAfterMinutes } = cluster({ ...UNEVEN, landsOn: 2 });
    await nodesAfterMinutes(8);
    model.startFollowingLeader();
    await model.passSeconds(55 * 60);
    expect([model.calls.length, await model.stayCodes()]).toEqual([1, ["rebalancing-missed"]]);
    await nodesAfterMinutes(130);
    expect([model.calls.length, await model.stayCodes()]).toEqual([3, ["rebalancing-given-up"]]);
    job.group = { Spreads: [spreadOn(ZONE, { c: 34 })] };
    await nodesAfterMinutes(1);
    expect(model.calls).toHaveLength(4);
  });

  test("is not counted if other allocations have moved before the leader could judge the move", async () => {
    const { model, job, live, nodesAfterMinutes } = cluster({ onNodes: [1, 2, 3], zones: ["a", "a", "b", "c"] });
    while (model.calls.length === 0) await model.passSeconds(1);
    const other = live().find(({ clientId }) => clientId === "client-3")!;
    job.allocations.push({ ...other, id: "drained", clientId: "client-4" });
    other.isLive = false;
    await nodesAfterMinutes(1);
    expect(await model.stayCodes()).not.toContain("rebalancing-missed");
    expect(await nodesAfterMinutes(7)).toEqual([2, 3, 4]);
  });

  /** Lets the group miss once, and then pretends that it has so many misses, of which the last was days ago. */
  async function afterMisses(misses: number, daysAgo: number) {
    const setting = cluster({ ...UNEVEN, landsOn: 2 });
    const { model, nodesAfterMinutes } = setting;
    await nodesAfterMinutes(7);
    const ledger = await model.ledger();
    const atMs = model.time.nowMs() - Math.round(daysAgo * 86_400_000);
    const groupAttempts = ledger.following!.groupAttempts!.map((one) => ({ ...one, misses, atMs, missedAtMs: atMs }));
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ ...ledger, following: { stays: [], groupAttempts } }));
    return { ...setting, missesNow: async () => (await model.ledger()).following?.groupAttempts?.[0]?.misses };
  }

  test.each([
    { misses: 3, days: 1 },
    { misses: 6, days: 2 },
    { misses: 9, days: 4 },
    { misses: 18, days: 30 },
    { misses: 60, days: 30 },
  ])("rests the group for $days days after miss $misses, and then begins the next series", async ({ misses, days }) => {
    const fiveMinutesInDays = 5 / (24 * 60);
    const { model, nodesAfterMinutes, missesNow, reason } = await afterMisses(misses, days - fiveMinutesInDays);
    const endsOn = new Date(model.time.nowMs() + 300_000).toISOString().slice(0, 10);
    await nodesAfterMinutes(4.5);
    expect([model.calls.length, await model.stayCodes()]).toEqual([1, ["rebalancing-given-up"]]);
    expect(await reason()).toContain(`tries again at ${endsOn} `);
    await nodesAfterMinutes(3);
    expect([await missesNow(), await model.stayCodes()]).toEqual([misses + 1, ["rebalancing-missed"]]);
  });

  test.each([
    { misses: 2, days: 1 },
    { misses: 6, days: 4 },
  ])("is forgotten $days days after miss $misses", async ({ misses, days }) => {
    const { nodesAfterMinutes, missesNow } = await afterMisses(misses, days);
    await nodesAfterMinutes(3);
    expect(await missesNow()).toBe(1);
  });

  test("includes a replacement that ends its crowding on a worse rank", async () => {
    const { model, nodesAfterMinutes } = cluster({
      onNodes: [1, 1, 1],
      ranks: [1, 1, 3],
      zones: ["a", "a", "b"],
      group: PLAIN,
      landsOn: 3,
    });
    await nodesAfterMinutes(7);
    expect([model.calls.length, await model.stayCodes()]).toEqual([1, ["rebalancing-missed"]]);
  });

  test("includes a replacement that fails later, and is rescheduled to where it came from", async () => {
    const { model, job, live, nodesAfterMinutes } = cluster({ onNodes: [1, 2, 3], zones: ["a", "a", "b", "c"] });
    expect(await nodesAfterMinutes(10)).toEqual([2, 3, 4]);
    const moved = live().at(-1)!;
    job.allocations.push({ ...moved, id: "again", clientId: "client-1" });
    Object.assign(moved, { isLive: false, fields: { ClientStatus: "failed" } });
    expect([await nodesAfterMinutes(7), await model.stayCodes()]).toEqual([[1, 2, 3], ["rebalancing-missed"]]);
  });
});
