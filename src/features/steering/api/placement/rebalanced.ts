/** Lists the groups that are rebalanced, with their zones and what the leader will do. It does no I/O. */
import { jobKey } from "../../../../agents/nomad/job-name.js";
import { groupByKey } from "../../../../base/group-by.js";
import { listText, someNames } from "../../../../base/text/figure-text.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import { groupLabel } from "../../explain/group-summary.js";
import type { LeaderState } from "../../explain/leader-state.js";
import type { RankedJob } from "../../explain/ranked-job.js";
import { goalNamed, isRebalancing } from "../../planner/goals.js";
import { allocationFinder } from "./allocations.js";
import type { PagePlacement } from "./fields.js";

/** A group that is rebalanced only because it follows the ranks is listed only while it is uneven. */
export function rebalancedGroups(
  jobs: readonly RankedJob[],
  nodes: readonly NodeView[],
  { ledger, inputs }: LeaderState,
): PagePlacement["rebalanced"] {
  const allocationsOf = allocationFinder(nodes, ledger);
  const zones = new Map(nodes.map(({ name, state }) => [name, state?.record.zone]));
  return jobs.flatMap((job) =>
    job.groups.flatMap(({ name, rebalancing }) => {
      const allocations = allocationsOf({ ...job, group: name }).filter(({ state }) => state !== "leaving");
      const move = inputs.moves.find(
        (one) => isRebalancing(one.goal) && jobKey(one) === jobKey(job) && one.group === name,
      );
      const stay = inputs.stays.find(
        ({ goal, allocationId }) => isRebalancing(goal) && allocations.some(({ id }) => id === allocationId),
      );
      const outlook = move ? `An allocation is moving off ${move.node}.` : stay?.reason;
      if (rebalancing?.mode === undefined || !(rebalancing.hasKey || outlook)) return [];
      const hasZones = allocations.every(({ node }) => zones.get(node) !== undefined);
      const places = [...groupByKey(allocations, ({ node }) => (hasZones ? `in ${zones.get(node)}` : `on ${node}`))]
        .sort(([a], [b]) => a.localeCompare(b))
        .map(([place, { length }]) => `${length} ${place}`);
      const where = places.length === 0 ? "No allocation runs" : (hasZones ? listText : someNames)(places);
      // The zones can look even, because a spread can have any attribute. That is part of the job file, and is not shown.
      const cause = goalNamed((move ?? stay)?.goal)?.note;
      const reason = [`${where}.`, cause ?? [], outlook ?? rebalancing.obstacle ?? "No move is planned."]
        .flat()
        .join(" ");
      return { labels: [groupLabel({ ...job, job: job.jobId }, { group: name })], reason };
    }),
  );
}
