/** Tests in virtual time which sides the placement leader writes beside the ranks. */
import { sideKey } from "../../../../../src/features/steering/ranks/rank.js";
import type { RankKeeper } from "../../../../../src/features/steering/ranks/rank-keeper.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";
import { STUCK_SYSTEM_JOB } from "../../../../harness/stuck-jobs.js";

const [NEAR, COST] = ["near-db", "cost-optimized"];
const zone = (name: string) => ({ zone: name, label: name });
const [A, B, C] = [zone("a"), zone("b"), zone("c")];
/** The ranks of four clients that are equally good. */
const ALL_TIE = "1111";
/** One round, and the time until Nomad shows its writes. */
const ROUND_MS = 20_000;
const SETTLE_MS = 90_000;
/** Zones that are this close tie under the shipped policy. */
const CLOSE = () => ({ minUs: 500, p50Us: 500 });

/** The database runs on the first host. */
async function ranked(hosts: readonly HostSpec[] = [A, A, B, B], rttOf?: RankedCluster["rttOf"]) {
  const cluster = new RankedCluster(hosts);
  cluster.rttOf = rttOf;
  cluster.change(0, { runsDatabase: true });
  const keeper = cluster.lead(NEAR, COST);
  /** Returns a text such as "1 near, 3 far, 5 none", with one entry for each client. */
  const ranksAndSidesAfterMs = async (ms: number) => {
    await cluster.time.pass(ms);
    const sides = cluster.sides(NEAR).split(" ");
    return Array.from(cluster.ranks(NEAR), (rank, i) => `${rank} ${sides[i]}`).join(", ");
  };
  await ranksAndSidesAfterMs(SETTLE_MS);
  return { cluster, keeper, ranksAndSidesAfterMs };
}

const confirmed = (keeper: RankKeeper) =>
  keeper
    .current()
    ?.map(({ confirmedSides }) => confirmedSides?.get(NEAR) ?? "none")
    .join(" ");

describe("a client's side", () => {
  test("comes in the write of its rank, and only with a good rank by a policy with a target", async () => {
    const { cluster, keeper, ranksAndSidesAfterMs } = await ranked([A, A, B, B, { ...B, lacksSidecar: true }]);
    expect(await ranksAndSidesAfterMs(0)).toBe("1 near, 1 near, 3 far, 3 far, 5 none");
    expect([cluster.sides(COST), cluster.writes, confirmed(keeper)]).toEqual([
      "none none none none none",
      5,
      "near near far far none",
    ]);
    cluster.change(3, { isLossy: true });
    expect(await ranksAndSidesAfterMs(SETTLE_MS)).toMatch(/^1 near, 1 near, 3 far, [69] none, 5 none$/);
  });

  test("exists if only a rule names the target, and is removed when the policy loses that rule", async () => {
    const { cluster, ranksAndSidesAfterMs } = await ranked();
    const scoring = { price_weight: 1 };
    await cluster.store("limit", { rules: { links: [{ service: "db", max_latency_ms: 50 }] }, scoring });
    cluster.lead("limit");
    await ranksAndSidesAfterMs(SETTLE_MS);
    expect([cluster.ranks("limit"), cluster.sides("limit")]).toEqual([ALL_TIE, "near near far far"]);
    await cluster.store("limit", { scoring });
    await ranksAndSidesAfterMs(SETTLE_MS);
    expect([cluster.ranks("limit"), cluster.sides("limit")]).toEqual([ALL_TIE, "none none none none"]);
  });

  test("counts for the status, which says whether the clients show both", async () => {
    const { cluster, keeper, ranksAndSidesAfterMs } = await ranked([A, A, A, B]);
    const reported = () =>
      [NEAR, COST].map((name) => keeper.status().find(({ policy }) => policy === name)?.hasBothSides);
    expect(reported()).toEqual([true, false]);
    cluster.change(3, A);
    await ranksAndSidesAfterMs(2 * SETTLE_MS);
    expect(reported()).toEqual([false, false]);
  });

  test("has a key that is escaped like the rank's", () => {
    expect(sideKey("1st.db_x")).toBe("unique.ibrl.side._1st_-db__x");
  });

  test("is near for a slow client in a single zone, so that a spread sends nothing there", async () => {
    const { ranksAndSidesAfterMs } = await ranked([A, A, A, { zone: "slow", label: "a" }]);
    expect(await ranksAndSidesAfterMs(0)).toBe("1 near, 1 near, 1 near, 3 near");
  });

  const [HERE, THERE, SLOW] = [{ zone: "a" }, { zone: "b" }, { zone: "slow" }];
  test.each([
    ["two unlabelled rooms", [HERE, HERE, THERE, THERE], "near near far far"],
    ["two rooms and a lone slow client", [HERE, HERE, THERE, THERE, SLOW], "near near far far near"],
    ["one room and a lone slow client", [HERE, HERE, HERE, HERE, HERE, SLOW], "near near near near near near"],
    [
      "two rooms beside a labelled zone",
      [A, A, { ...B, label: "a" }, { ...B, label: "a" }, C],
      "near near near near far",
    ],
  ])("comes from measured sites only if no other zone is known: %s", async (_, hosts, sides) => {
    expect((await ranked(hosts)).cluster.sides(NEAR)).toBe(sides);
  });

  test("is near for a room that only busy CPUs set apart", async () => {
    const { cluster } = await ranked([HERE, HERE, THERE, THERE], (a, b) => ({
      minUs: 200,
      p50Us: a.zone === b.zone ? 300 : 4_000,
    }));
    expect(cluster.sides(NEAR)).toBe("near near near near");
  });

  test("is held although the rank stays, also by a new leader", async () => {
    const { cluster, ranksAndSidesAfterMs } = await ranked([A, A, B, B], CLOSE);
    cluster.change(1, B);
    const keeper = cluster.lead(NEAR, COST);
    expect([await ranksAndSidesAfterMs(50_000), confirmed(keeper)]).toEqual([
      "1 near, 1 near, 1 far, 1 far",
      "near none far far",
    ]);
    expect([await ranksAndSidesAfterMs(40_000), confirmed(keeper), cluster.writes]).toEqual([
      "1 near, 1 far, 1 far, 1 far",
      "near far far far",
      5,
    ]);
  });

  test("stays while the sidecar restarts, but is no reason for a move then", async () => {
    const { cluster, keeper, ranksAndSidesAfterMs } = await ranked();
    cluster.change(3, { lacksSidecar: true });
    expect([await ranksAndSidesAfterMs(50_000), confirmed(keeper)]).toEqual([
      "1 near, 1 near, 3 far, 3 far",
      "near near far none",
    ]);
    cluster.change(3, { lacksSidecar: false });
    expect([await ranksAndSidesAfterMs(SETTLE_MS), cluster.writes]).toEqual(["1 near, 1 near, 3 far, 3 far", 4]);
  });

  test("is frozen while the target is missing, and changes at once after the failover", async () => {
    const { cluster, keeper, ranksAndSidesAfterMs } = await ranked([A, A, B, B, B], CLOSE);
    cluster.change(0, { runsDatabase: false });
    cluster.change(4, { isLossy: true });
    cluster.join(B);
    expect([await ranksAndSidesAfterMs(SETTLE_MS), confirmed(keeper)]).toEqual([
      "1 near, 1 near, 1 far, 1 far, 6 none, 1 far",
      "none none none none none none",
    ]);
    cluster.change(2, { runsDatabase: true });
    expect(await ranksAndSidesAfterMs(ROUND_MS)).toBe("1 far, 1 far, 1 near, 1 near, 6 none, 1 near");
  });

  test("is lent with the rank, also without a lender, but is no reason for a move", async () => {
    const { cluster, keeper, ranksAndSidesAfterMs } = await ranked();
    for (const host of [A, B, C, {}]) cluster.join(host);
    expect([await ranksAndSidesAfterMs(SETTLE_MS), confirmed(keeper)]).toEqual([
      "1 near, 1 near, 3 far, 3 far, 1 near, 3 far, 3 far, 1 near",
      "near near far far none none none none",
    ]);
    expect(cluster.sides(COST)).toBe("none none none none none none none none");
  });

  test("waits for a system job's failed update if it is the first after an upgrade", async () => {
    const { cluster, ranksAndSidesAfterMs } = await ranked();
    for (const [index, { meta }] of cluster.hosts.entries()) {
      meta.delete(sideKey(NEAR));
      cluster.change(index, {});
    }
    cluster.stuckJobs = [STUCK_SYSTEM_JOB];
    cluster.lead(NEAR, COST);
    expect(await ranksAndSidesAfterMs(SETTLE_MS)).toBe("1 none, 1 none, 3 none, 3 none");
    cluster.stuckJobs = [];
    expect(await ranksAndSidesAfterMs(ROUND_MS)).toBe("1 near, 1 near, 3 far, 3 far");
  });

  test("is removed with its policy, or later if an earlier release has left it behind", async () => {
    const { cluster, ranksAndSidesAfterMs } = await ranked();
    cluster.hosts[1]?.meta.set(sideKey("gone"), "far");
    cluster.lead(COST);
    expect([await ranksAndSidesAfterMs(SETTLE_MS), cluster.sides("gone"), cluster.writes]).toEqual([
      "- none, - none, - none, - none",
      "none none none none",
      8,
    ]);
  });
});
