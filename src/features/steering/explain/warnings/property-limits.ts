/** Finds the `distinct_property` constraints that keep a task group below its count or its `scaling` maximum. */
import { filterOf } from "../../../../agents/nomad/node-filters.js";
import type { MovableGroup, MovableJob } from "../../../../agents/nomad/steering/jobs.js";

export interface ClientLookup {
  /** The IDs of the clients that take work, and that the group may use. */
  allowedIds: readonly string[];
  propertyOf(clientId: string, attribute: string): Promise<string | undefined>;
  /** Resolves with undefined if Nomad cannot apply the filter. */
  excludedBy(filter: string | undefined): Promise<readonly string[] | undefined>;
}

/** Each value costs two calls to Nomad, so an attribute with more values is not judged. */
const MAX_VALUES = 32;

/** Rejects with NomadError. */
export async function propertyLimitWarnings(job: MovableJob, group: MovableGroup, clients: ClientLookup) {
  // If the group may use no client at all, `distinct_property` is not what limits it.
  if (clients.allowedIds.length === 0) return [];
  const { count, maxCount = count } = group;
  const inOtherGroups = [...job.groups.values()].reduce((sum, one) => sum + one.count, 0) - count;
  const warnings = [];
  for (const { attribute, limit, countsAllGroups } of group.distinctProperties) {
    const taken = countsAllGroups ? inOtherGroups : 0;
    const values = await countValuesBelow((maxCount + taken) / limit, attribute, clients);
    if (values === undefined || maxCount === 0) continue;
    const room = Math.max(0, values * limit - taken);
    const aim = room < count ? `count of ${count}` : `scaling maximum of ${maxCount}`;
    const cause =
      values === 0
        ? "No available client has that attribute. Correct the attribute"
        : `The constraint allows ${limit} for each value${taken > 0 ? " in all groups together" : ""}, ` +
          `and the available clients have ${values} ${values === 1 ? "value" : "values"}. Raise the limit`;
    warnings.push(
      `The job's distinct_property on ${attribute} limits the group to ${room}, below its ${aim}. ` +
        `${cause}, or replace the constraint with a spread, which never blocks a placement.`,
    );
  }
  return warnings;
}

/**
 * Returns the number of the attribute's values if it is known to be below `enough`. Nomad's list of clients omits the
 * values, so this reads one client, and lets a filter drop all that have the same value.
 */
async function countValuesBelow(enough: number, attribute: string, clients: ClientLookup): Promise<number | undefined> {
  let remaining = clients.allowedIds;
  let counted = { attribute, operator: "is_not_set", value: "" };
  for (let values = 0; values < enough && values <= MAX_VALUES; values++) {
    const others = await clients.excludedBy(filterOf(counted));
    if (others === undefined) return undefined;
    const otherIds = new Set(others);
    remaining = remaining.filter((id) => otherIds.has(id));
    if (remaining[0] === undefined) return values;
    counted = { attribute, operator: "=", value: (await clients.propertyOf(remaining[0], attribute)) ?? "" };
  }
  return undefined;
}
