import { keyWarnings } from "../../../../../../src/features/steering/explain/warnings/key-warnings.js";

type Metas = Partial<Record<"job" | "group" | "task", object>>;

function warningsFor({ job, group, task }: Metas) {
  const other = { Name: "other", Meta: { ibrl_typo: "true" } };
  return keyWarnings(
    { Meta: job, TaskGroups: [other, { Name: "web", Meta: group, Tasks: [{ Name: "main", Meta: task }] }] },
    "web",
  );
}

describe("keyWarnings", () => {
  test.each<[Metas, string]>([
    [
      { job: { ibrl_follow_rank: "true" } },
      "ibrl_follow_rank in the job's meta is unknown. Did you mean ibrl_follow_ranks?",
    ],
    [{ group: { "IRBL-MIN-HEALTHY": "1" } }, "Did you mean ibrl_min_healthy?"],
    [{ job: { ibrl_move: "true" } }, "is unknown. The keys for moves are ibrl_follow_ranks, "],
    [{ job: { ibrl_min_healthy: "3" } }, "in the job's meta has no effect. Move it to the group's meta."],
    [{ group: { ibrl_bandwidth_mbit: "10" } }, "has no effect. Move it to the job's meta."],
    [{ group: { ibrl_leave_bad_hosts: "true" } }, `has no effect. Set it to "true" in the job's meta`],
    [{ task: { ibrl_follow_ranks: "false" } }, `the task "main" has no effect. Move it to the group's meta.`],
    [{ job: { ibrl_cross_datacenters: "yes" } }, 'counts as "false"'],
    [{ job: { ibrl_follow_ranks: "dryrun" } }, 'Write exactly "true", "dry-run" or "false".'],
    [{ job: { ibrl_leave_bad_hosts: "dry-run" } }, 'counts as "false". Write exactly "true" or "false".'],
    [{ group: { ibrl_follow_ranks: "dry-run" } }, `has no effect. Set it to "dry-run" in the job's meta`],
    [{ job: { ibrl_follow_ranks: "dry-run" }, group: { ibrl_follow_ranks: "true" } }, "applies to all of its groups"],
  ])("for %j, says: %s", (metas, warning) => {
    expect(warningsFor(metas)).toMatchObject([{ text: expect.stringContaining(warning) }]);
  });

  test.each<[Metas, string]>([
    [{ job: { ibrl_rebalanse: "true" } }, "unknown key ibrl_rebalanse"],
    [{ job: { ibrl_rebalance: "True" } }, 'invalid ibrl_rebalance = "True"'],
    [{ group: { ibrl_leave_data: "dry-run" } }, 'invalid ibrl_leave_data = "dry-run"'],
    [{ group: { ibrl_rebalance: "true" } }, "misplaced ibrl_rebalance"],
    [{ job: { ibrl_min_healthy: "1" } }, "misplaced ibrl_min_healthy"],
  ])("sums %j up as: %s", (metas, summary) => {
    expect(warningsFor(metas)).toMatchObject([{ summary }]);
  });

  test.each(["true", "dry-run"])("accepts a group's dry run in a job with %s", (mode) => {
    expect(warningsFor({ job: { ibrl_follow_ranks: mode }, group: { ibrl_follow_ranks: "dry-run" } })).toEqual([]);
  });

  test("accepts each key in its place, and the keys of other programs", () => {
    const optIns = { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" };
    const job = { ...optIns, ibrl_bandwidth_mbit: "5", ibrl_policy: "", ibrl_policy_sha256: "", acl_policy: "ops" };
    const group = { ...optIns, ibrl_follow_ranks: "false", ibrl_leave_data: "true", ibrl_min_healthy: "1" };
    expect(warningsFor({ job, group, task: { owner: "shop" } })).toEqual([]);
  });
});
