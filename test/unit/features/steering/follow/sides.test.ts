/** Tests in virtual time how the placement leader moves a group that has the spread over the sides. */
import { surplusSide } from "../../../../../src/features/steering/follow/sides.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { type Rank, type Side, sideAttribute } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const Affinities = rankAffinities("near");
const SPREAD = { Attribute: sideAttribute("near") };

interface Layout {
  onNodes: number[];
  ranks?: Rank[];
  sides?: string;
  replacesOn?: number;
  group?: object;
}

function spreading({ onNodes, ranks = [1, 1, 3, 3], sides = "nnff", replacesOn = 3, group }: Layout) {
  const model = Object.assign(new EligibilityModel(ranks.length), { ranks, sides });
  const job = model.addJob("api", onNodes, {
    hasMeta: false,
    followsRanks: true,
    replacesOn,
    group: { Affinities, Spreads: [SPREAD], Meta: { ibrl_min_healthy: "0" }, ...group },
  });
  model.startFollowingLeader();
  const live = () => job.allocations.filter(({ isLive }) => isLive);
  /** Lets time pass, in which each replacement becomes healthy. Returns the number of each allocation's node. */
  const after = async (minutes: number) => {
    for (let step = 0; step < minutes * 2; step++) {
      await model.pass(30);
      for (const allocation of live()) allocation.isHealthy = true;
    }
    return live()
      .map(({ clientId }) => clientId.at(-1) ?? "")
      .sort()
      .join("");
  };
  return { model, job, live, after };
}

describe("surplusSide", () => {
  const surplus = (count: number, near: number) =>
    surplusSide(count, Array<Side>(count).fill("far").fill("near", 0, near));

  test.each([
    [1, "f-"],
    [2, "f-n"],
    [3, "ff-n"],
    [4, "ff--n"],
    [6, "fff--nn"],
  ])("of a group of %i is %s as more of it is near", (count, expected) => {
    expect(Array.from({ length: count + 1 }, (_, near) => surplus(count, near)?.[0] ?? "-").join("")).toBe(expected);
  });

  test("never changes to the other side by one move", () => {
    for (let count = 1; count <= 40; count++)
      for (let near = 0; near < count; near++)
        expect([surplus(count, near), surplus(count, near + 1)]).not.toEqual(["far", "near"]);
  });
});

describe("a move for a better rank, with the spread over the sides", () => {
  test.each<Layout & { title: string; ends: string }>([
    { title: "ends when half is near", onNodes: [3, 3, 3, 4, 4, 4], ends: "111444" },
    { title: "takes a group of one inwards", onNodes: [3], ends: "1" },
    {
      title: "fills a lone best node up to half",
      ranks: [1, 2, 2, 2],
      sides: "nfff",
      onNodes: [1, 2, 3, 4],
      ends: "1134",
    },
    { title: "leaves a slow near node", ranks: [1, 3, 3, 3], onNodes: [1, 2, 3], ends: "113" },
    {
      title: "leaves a slow near node for a far one",
      ranks: [3, 3, 1, 1],
      onNodes: [1, 1, 2, 3],
      replacesOn: 4,
      ends: "1234",
    },
    { title: "leaves a slow far node", ranks: [1, 1, 2, 3], onNodes: [1, 2, 4], replacesOn: 3, ends: "123" },
    { title: "leaves a poor node", ranks: [1, 1, 6], sides: "nnF", onNodes: [1, 2, 3], ends: "112" },
    { title: "gathers the group if no client has a side", sides: "", onNodes: [1, 3, 4], ends: "111" },
    { title: "does not count an unconfirmed side", sides: "nnfF", onNodes: [3, 3, 3, 4, 4, 4], ends: "333444" },
  ])("$title", async ({ ends, ...layout }) => {
    expect(await spreading({ replacesOn: 1, ...layout }).after(12)).toBe(ends);
  });

  test("uses the new sides right after a failover, although the clients' properties show the old ones", async () => {
    const Constraints = [{ LTarget: "${meta.rack}", Operand: "distinct_property", RTarget: "3" }];
    const { model, after } = spreading({ onNodes: [1, 2, 3], group: { Constraints } });
    for (const n of [1, 2, 3, 4])
      model.client(n).properties = new Map([
        [SPREAD.Attribute, n < 3 ? "near" : "far"],
        ["${meta.rack}", "r1"],
      ]);
    expect([await after(6), await model.stayCodes()]).toEqual(["123", ["far-by-design"]]);
    Object.assign(model, { ranks: [3, 3, 1, 1], sides: "ffnn", target: { id: "second", isFollowedQuickly: true } });
    expect([await after(3), await model.stayCodes()]).toEqual(["233", ["far-by-design"]]);
  });
});

describe("an outward move", () => {
  test("leaves the most crowded client after the usual wait, even after a failover, until three quarters are near", async () => {
    const { model, after } = spreading({ onNodes: [1, 1, 2, 2, 2, 2] });
    model.target = { id: "second", isFollowedQuickly: true };
    expect([await after(4.5), await model.stayCodes()]).toEqual(["112222", ["waiting-to-spread"]]);
    expect(await after(3)).toBe("112233");
    expect((await model.ledger()).actions[0]?.reason).toContain(
      "Too much of its group ran near the target of policy near.",
    );
    await after(32);
    expect([model.calls.length, (await model.ledger()).following?.attempts]).toEqual([2, []]);
  });

  test("does not pass over the most crowded client because its allocations are newer", async () => {
    const { live, after } = spreading({ onNodes: [1, 2, 2] });
    await after(3);
    for (const allocation of live().slice(1)) allocation.id += "-new";
    expect(await after(3)).toBe("123");
  });

  test("also applies to allocations that wait in vain for a better near client", async () => {
    const { job, after } = spreading({ ranks: [1, 3, 3, 3], onNodes: [2, 2] });
    job.fitsOn = (id) => id !== "client-1";
    expect(await after(6)).toBe("23");
  });

  test.each<Partial<Layout> & { title: string; codes: string[]; change?: (model: EligibilityModel) => unknown }>([
    { title: "in a group of one", onNodes: [1], codes: [] },
    { title: "without the spread", group: { Spreads: [] }, codes: [] },
    {
      title: "for a spread with targets",
      group: { Spreads: [{ ...SPREAD, SpreadTarget: [{ Value: "near", Percent: 90 }] }] },
      codes: [],
    },
    { title: "for another policy's sides", group: { Spreads: [{ Attribute: sideAttribute("other") }] }, codes: [] },
    {
      title: "if only the survivors are near",
      ranks: [1, 1, 3, 5],
      sides: "nnf-",
      onNodes: [1, 1, 2, 4, 4, 4],
      codes: [],
    },
    { title: "while the target is missing", change: (model) => (model.target = undefined), codes: [] },
    { title: "in a single zone", sides: "nnnn", codes: ["no-far-node"] },
    { title: "for a borrowed side", sides: "nnF-", change: (model) => (model.borrowers = [3]), codes: ["no-far-node"] },
    {
      title: "into another pool",
      sides: "nnf-",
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
      title: "beside an unresponsive client",
      change: (model) => model.set(4, "unresponsive"),
      codes: ["unresponsive-node"],
    },
    { title: "beside a dead client that the leader never saw", sides: "nnfN", codes: ["unresponsive-node"] },
    {
      title: "against the job's own affinity",
      group: { Affinities: [...Affinities, { LTarget: "${meta.disk}", Operand: "=", RTarget: "ssd", Weight: 50 }] },
      onNodes: [1, 1],
      change: (model) => (model.client(1).properties = new Map([["${meta.disk}", "ssd"]])),
      codes: ["own-rules"],
    },
  ])("does not happen $title", async ({ change, codes, ...layout }) => {
    const { model, after } = spreading({ onNodes: [1, 2, 2], ...layout });
    change?.(model);
    await after(7);
    expect([model.calls, await model.stayCodes()]).toEqual([[], codes]);
  });

  test.each<[string, (model: EligibilityModel) => unknown]>([
    ["takes no work", (model) => model.drain(4)],
    ["has lost its side", (model) => (model.sides = "nnf-")],
    ["is in another pool", (model) => (model.client(4).pool = "gpu")],
  ])("is not held up by an unresponsive client that %s", async (_, change) => {
    const { model, after } = spreading({ onNodes: [1, 2, 2], sides: "nnfF" });
    model.set(4, "unresponsive");
    expect(await after(6)).toBe("122");
    change(model);
    expect(await after(1)).toBe("123");
  });

  test("needs one far client with room that was healthy for the whole wait", async () => {
    const { model, job, after } = spreading({ onNodes: [1, 2] });
    job.fitsOn = (id) => id === "client-3";
    await after(4);
    model.set(3, "unresponsive");
    await after(0.5);
    model.set(3, "good");
    expect(await after(4.5)).toBe("12");
    expect(await after(1.5)).toBe("23");
  });

  test("crosses datacenters only with the job's consent, and names the key", async () => {
    const { model, job, after } = spreading({ onNodes: [1, 2] });
    for (const n of [3, 4]) model.client(n).datacenter = "dc2";
    expect(await after(6)).toBe("12");
    expect((await model.ledger()).following?.stays[0]?.reason).toContain('ibrl_cross_datacenters = "true"');
    job.fields = { Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" } };
    expect(await after(1)).toBe("23");
  });

  test("ends after three misses, also under the next leader, and leaves the tries for a better rank", async () => {
    const { model, job, after } = spreading({ onNodes: [1, 2, 2], replacesOn: 2 });
    await after(40);
    model.startFollowingLeader();
    await after(50);
    expect([model.calls.length, await model.stayCodes()]).toEqual([3, ["too-many-misses"]]);
    model.ranks = [1, 3, 3, 3];
    job.replacesOn = 1;
    expect(await after(8)).toBe("111");
  });
});
