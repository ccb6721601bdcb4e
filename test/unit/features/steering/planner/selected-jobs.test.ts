import type { SendNomadCall } from "../../../../../src/agents/nomad/call.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";
import { NO_SELECTION } from "../../../../../src/agents/nomad/steering/selection.js";
import { JOB_RECHECK_INTERVAL_MS } from "../../../../../src/features/steering/moves/job-turns.js";
import { rebalanceModeOf } from "../../../../../src/features/steering/planner/jobs/movable-groups.js";
import { MovableJobs } from "../../../../../src/features/steering/planner/jobs/movable-jobs.js";

const { signal } = new AbortController();

function serviceJob(ID: string, { Meta = {}, Count = 3 } = {}) {
  const TaskGroups = [{ Name: "web", Count, Services: [{ Name: ID, Checks: [{ Type: "http" }] }] }];
  return { Namespace: "shop", ID, Type: "service", Version: 0, JobModifyIndex: 1, Meta, TaskGroups };
}

/** The namespace shop is selected. Nomad lists all of the jobs, whatever the filter. */
function leaderWith(...documents: ReturnType<typeof serviceJob>[]) {
  const send: SendNomadCall = async ({ path }, decode) =>
    decode(path === "/v1/jobs" ? documents : documents.find(({ ID }) => path === `/v1/job/${ID}`));
  const state = { selection: { ...NO_SELECTION, include: ["shop"] }, monoMs: 0 };
  const clock = { monoMs: () => state.monoMs };
  const jobs = new MovableJobs({ nomad: steeringCalls(send), clock, selection: () => state.selection });
  /** Lists and reads the jobs as a search does, and returns the mode of each. */
  const search = async () => {
    const modes: Record<string, string | undefined> = {};
    for (const name of await jobs.list(false, signal))
      modes[name.jobId] = rebalanceModeOf((await jobs.get(name, [], signal)).groups.get("web")!);
    return modes;
  };
  return { state, jobs, search };
}

describe("MovableJobs with a selection", () => {
  test("rebalances the selected jobs without ranks, unless their own key says otherwise", async () => {
    const { jobs, search } = leaderWith(
      serviceJob("plain"),
      serviceJob("refusing", { Meta: { ibrl_rebalance: "false" } }),
      serviceJob("cautious", { Meta: { ibrl_rebalance: "dry-run" } }),
    );
    expect(await search()).toEqual({ plain: "true", cautious: "dry-run" });
    expect([jobs.withoutRanks.size, jobs.movingCount]).toEqual([2, 1]);
  });

  test("obeys a changed selection in the next search", async () => {
    const { state, search } = leaderWith(serviceJob("db"), serviceJob("keyed", { Meta: { ibrl_rebalance: "true" } }));
    expect(await search()).toEqual({ db: "true", keyed: "true" });
    state.selection = { include: ["shop"], except: ["shop/keyed"], targetServices: ["db"] };
    expect(await search()).toStrictEqual({ db: undefined });
  });

  test("stops checking a job of which no group can be rebalanced, until the job changes", async () => {
    const single = serviceJob("single", { Count: 1 });
    const { state, search } = leaderWith(single);
    await search();
    state.monoMs += JOB_RECHECK_INTERVAL_MS;
    expect(await search()).toStrictEqual({});
    Object.assign(single, serviceJob("single", { Count: 2 }), { JobModifyIndex: 2 });
    state.monoMs += JOB_RECHECK_INTERVAL_MS;
    expect(await search()).toEqual({ single: "true" });
  });
});
