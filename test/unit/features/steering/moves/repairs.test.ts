/** Tests in virtual time how a failed replacement holds optional moves back. */
import { NO_SELECTION } from "../../../../../src/agents/nomad/steering/selection.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const JOBS = ["api", "cart", "mail", "news"];
const CRASHED = { isLive: false, fields: { DesiredStatus: "run", ClientStatus: "failed" } };

/** Each job is a crowded pair, which one move evens out. The replacements of the `broken` jobs fail, and the others serve. */
function cluster(broken: readonly string[], failure: object = CRASHED, group: object = {}) {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, 3, 3];
  for (const id of JOBS)
    model.addJobOnNodes(id, [1, 1], { hasMeta: false, rebalance: "true", replacesOnNode: 2, group });
  const moved = () => model.calls.map((call) => call.slice("stop ".length).split("-")[0]!);
  const replacementIn = (id: string) => model.jobs.get(id)!.allocations.at(-1)!;
  model.afterCall = () => {
    const id = moved().at(-1)!;
    Object.assign(replacementIn(id), broken.includes(id) ? failure : { isHealthy: true });
  };
  const movedAfter = (minutes: number) => model.passSeconds(minutes * 60).then(moved);
  const repair = (id: string) => Object.assign(replacementIn(id), { isLive: true, isHealthy: true, fields: {} });
  const reasons = async () => [...new Set((await model.ledger()).following?.stays.map(({ reason }) => reason))];
  model.startFollowingLeader();
  return { model, movedAfter, repair, reasons };
}

describe("the first optional move of a round", () => {
  test("runs alone, and lets the others overlap once its replacement serves", async () => {
    const { model, movedAfter, repair, reasons } = cluster(JOBS, {});
    expect(await movedAfter(8)).toEqual(["api"]);
    expect(await reasons()).toContain(
      "The first optional move runs alone, so this one waits until the replacement in job api is healthy.",
    );
    repair("api");
    expect(await movedAfter(1)).toEqual(JOBS);

    JOBS.forEach(repair);
    for (const id of ["pay", "shop"]) model.addJobOnNodes(id, [1, 1], { hasMeta: false, rebalance: "true" });
    model.afterCall = () => {};
    expect(await movedAfter(8)).toEqual([...JOBS, "pay"]);
  });

  test("is also the only one with a mark", async () => {
    const group = { Services: [{ Name: "web", Checks: [{ Name: "http" }] }], Tasks: [{ Name: "main" }] };
    const { model, movedAfter } = cluster(JOBS, CRASHED, group);
    model.marks.isAllowed = true;
    expect(await movedAfter(30)).toEqual(["api"]);
    expect(model.marks.added).toHaveLength(1);
  });
});

describe("a failed replacement", () => {
  test.each([
    { title: "crashes", failure: CRASHED },
    { title: "hangs", failure: {} },
  ])("lets only one other group try, after an hour, if every replacement $title", async ({ failure }) => {
    const { movedAfter, reasons } = cluster(JOBS, failure);
    expect(await movedAfter(64)).toEqual(["api"]);
    expect((await reasons()).join("\n")).toMatch(
      /failed in job api\. .* After \d\d:\d\d:\d\d UTC, one other group may try\./,
    );
    expect(await movedAfter(10)).toEqual(["api", "cart"]);
    expect(await movedAfter(70)).toEqual(["api", "cart"]);
    expect(await reasons()).toContain(
      "Replacements have failed in the jobs api and cart. " +
        "Optional moves wait until each is healthy, or its job is changed, stopped or excluded with --rebalance-except.",
    );
  });

  test("holds back only its own job once another group's trial has succeeded", async () => {
    const { model, movedAfter } = cluster(["api"]);
    expect(await movedAfter(64)).toEqual(["api"]);
    expect(await movedAfter(5)).toEqual(JOBS);
    // Nomad places the allocation where it was, but it does not become healthy.
    Object.assign(model.jobs.get("api")!.allocations.at(-1)!, { isLive: true, clientId: "client-1", fields: {} });
    model.addJobOnNodes("pay", [1, 1], { hasMeta: false, rebalance: "true", replacesOnNode: 2 });
    expect(await movedAfter(10)).toEqual([...JOBS, "pay"]);
    expect((await model.ledger()).repairs).toMatchObject([{ jobId: "api", holds: "job" }]);
  });

  test.each<{ title: string; happen: (all: ReturnType<typeof cluster>) => unknown }>([
    { title: "it is healthy", happen: ({ repair }) => repair("api") },
    { title: "its job is changed", happen: ({ model }) => (model.jobs.get("api")!.version += 1) },
    { title: "its job is stopped", happen: ({ model }) => (model.jobs.get("api")!.fields = { Stop: true }) },
    { title: "its job is purged", happen: ({ model }) => model.failures.set("read api", "not-found") },
    { title: "its job is excepted", happen: ({ model }) => exceptApi(model) },
    {
      title: "its job is unreadable and excepted",
      happen: ({ model }) => exceptApi(model).failures.set("read api", "permission"),
    },
  ])("ends the wait within a minute when $title", async ({ happen }) => {
    const all = cluster(["api"]);
    expect(await all.movedAfter(20)).toEqual(["api"]);
    happen(all);
    expect(await all.movedAfter(1)).toContain("cart");
    expect(await all.movedAfter(60)).toEqual(JOBS);
    expect((await all.model.ledger()).repairs).toBeUndefined();
  });

  test("keeps the wait while a job of the same name in another namespace is excepted, or its own is unreadable", async () => {
    const { model, movedAfter } = cluster(["api"]);
    await movedAfter(10);
    model.selection = { ...NO_SELECTION, except: ["shop/api"] };
    model.failures.set("read api", "permission");
    expect(await movedAfter(40)).toEqual(["api"]);
  });

  test("keeps the wait under a new leader, also after one that has dropped the record", async () => {
    const { model, movedAfter } = cluster(JOBS);
    await movedAfter(10);
    model.killLeader();
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ ...(await model.ledger()), repairs: undefined }));
    model.startFollowingLeader();
    expect(await movedAfter(80)).toEqual(["api", "cart"]);
    await movedAfter(60);
    expect((await model.ledger()).moves).toEqual([]);
    model.startFollowingLeader();
    expect(await movedAfter(10)).toEqual(["api", "cart"]);
  });

  test("holds optional moves back after an urgent move too, but holds back no urgent one", async () => {
    const { model, movedAfter } = cluster(["far"]);
    const follows = { hasMeta: false, followsRanks: true, rebalance: "false", replacesOnNode: 2 };
    const addFarJob = (id: string) =>
      model.addJobOnNodes(id, [1, 3], { ...follows, group: { Affinities: rankAffinities("near") } });
    model.target = { id: "second", isFollowedQuickly: true };
    addFarJob("far");
    expect(await movedAfter(20)).toEqual(["far"]);
    addFarJob("late");
    expect(await movedAfter(20)).toEqual(["far", "late"]);
  });
});

function exceptApi(model: EligibilityModel): EligibilityModel {
  return Object.assign(model, { selection: { ...NO_SELECTION, except: ["default/api"] } });
}
