/** Decides whether an allocation can leave its node. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { type HealthOf, isFailing, isUnknown, LEVEL } from "../health/health.js";
import { lackOfStandIns, outageOf } from "./caller-rules.js";
import type { GroupObstacle, StayReason } from "./stay-reason.js";

export const DEFAULT_MIN_HEALTHY = 2;

export interface ProposedStop {
  allocation: GroupAllocation;
  isOnFaultyNode: boolean;
  /** The group's other allocations on these clients do not count as healthy. */
  avoided: ReadonlySet<string>;
  minHealthyOthers: number;
}

/**
 * Returns why the allocation must stay, or undefined if it can move. The caller checks for free capacity. `live` has the
 * live allocations of its job. Without `healthOf`, the function applies only the rules that need no reading of health.
 */
export function reasonToStay(
  stop: ProposedStop,
  job: MovableJob,
  live: readonly GroupAllocation[],
  healthOf?: HealthOf,
): StayReason | undefined {
  const { allocation, avoided, minHealthyOthers } = stop;
  const group = job.groups.get(allocation.group);
  if (group === undefined) return { code: "group-removed" };
  const obstacle = tieToNode(group) ?? (stop.isOnFaultyNode ? undefined : riskOfMoving(group));
  if (obstacle !== undefined) return obstacle;
  // The replacement would run the current version, and only a running allocation shows that this version works.
  if (allocation.jobVersion !== job.version) return { code: "old-version" };
  const members = live.filter((one) => one.group === allocation.group);
  const others = members.filter(({ id }) => id !== allocation.id);
  if (members.length !== group.count || others.length === members.length) return { code: "group-incomplete" };
  const counted = others.filter(({ clientId }) => !avoided.has(clientId));
  if (counted.length < minHealthyOthers) return { code: "too-few-healthy", needed: minHealthyOthers };
  if (healthOf === undefined) return undefined;
  // Without siblings, the allocation itself must be healthy. That shows that its replacement's health can be read too.
  for (const one of others.length === 0 ? members : counted) {
    const reason = unhealthy(one, healthOf);
    if (reason !== undefined && !sharesFault(one, stop, healthOf)) return reason;
  }
  return harmToCallers(stop, counted, healthOf);
}

function unhealthy(allocation: GroupAllocation, healthOf: HealthOf): StayReason | undefined {
  const { problem } = healthOf(allocation);
  if (problem === undefined) return undefined;
  const code = isUnknown(problem) ? "health-unknown" : "unhealthy";
  return { code, allocationId: allocation.id, node: allocation.clientName, problem };
}

/**
 * Returns a reason if the stop would harm the group's callers. A sibling can be healthy for Nomad and still get no
 * requests, because `on_update` can make Nomad ignore a failing check.
 */
function harmToCallers(
  { allocation, isOnFaultyNode }: ProposedStop,
  counted: readonly GroupAllocation[],
  healthOf: HealthOf,
): StayReason | undefined {
  const own = healthOf(allocation).instances;
  const siblings = counted.map((one) => ({
    allocationId: one.id,
    node: one.clientName,
    instances: healthOf(one).instances ?? [],
  }));
  const others = siblings.map(({ instances }) => instances);
  if (own !== undefined)
    return lackOfStandIns(own, siblings) ?? (isOnFaultyNode ? undefined : outageOf([own, ...others]));
  // A bad network often makes the allocation's own checks unreadable. It may still leave if all checks of its siblings
  // pass.
  const areFlawless = others.every((all) => all.length > 0 && all.every(({ level }) => level === LEVEL.passing));
  return others.length > 0 && areFlawless ? undefined : unhealthy(allocation, healthOf);
}

/**
 * Returns true if both allocations fail on the same faulty node. They would otherwise wait for each other, although
 * stopping one costs no instance that serves.
 */
function sharesFault(other: GroupAllocation, { allocation, isOnFaultyNode }: ProposedStop, healthOf: HealthOf) {
  const fails = (one: GroupAllocation) => {
    const { problem } = healthOf(one);
    return problem !== undefined && isFailing(problem);
  };
  return isOnFaultyNode && other.clientId === allocation.clientId && fails(allocation) && fails(other);
}

/** Returns why the group leaves only faulty nodes. */
export function riskOfMoving({
  count,
  isRescheduled,
  restartingService: service,
}: MovableGroup): GroupObstacle | undefined {
  if (!isRescheduled) return { code: "not-rescheduled" };
  return count > 1 && service !== undefined ? { code: "restarts-itself", service } : undefined;
}

/**
 * Returns what a replacement would need from the old node. A job plan cannot show this, because it places one more
 * allocation, which has a new index and no predecessor. See the volume checkers in Nomad's scheduler/feasible/feasible.go.
 */
export function tieToNode({ volumes, hasStickyDisk }: MovableGroup): GroupObstacle | undefined {
  for (const { name, isSticky, isPerAllocation, isCsi, isMultiNode } of volumes) {
    if (isSticky) return { code: "sticky-volume", volume: name };
    if (isPerAllocation) return { code: "per-allocation-volume", volume: name };
    // A plan accepts a writer's claim that the same job holds, although the attachment on another node then fails.
    if (isCsi && !isMultiNode) return { code: "single-node-volume", volume: name };
  }
  // The replacement would lose the data, or wait until it is copied over the bad network.
  return hasStickyDisk ? { code: "sticky-disk" } : undefined;
}
