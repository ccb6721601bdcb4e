/** Decides whether an allocation can leave its node. It does no I/O. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { groupByKey } from "../../../base/group-by.js";
import { compareNames } from "../../../base/text/natural-order.js";
import { type HealthOf, isFailing, isUnknown, LEVEL } from "../health/health.js";
import { lackOfStandIns, outageOf, primaryRole } from "./caller-rules.js";
import { isMarkable } from "./marks/mark-rules.js";
import type { GroupObstacle, StayReason } from "./stay-reason.js";

/** A group of three or more keeps this many healthy allocations during a move. */
const DEFAULT_MIN_HEALTHY = 2;

export interface ProposedStop {
  allocation: GroupAllocation;
  isOnFaultyNode: boolean;
  /**
   * True if the job's own key asks to leave a faulty node. That waives the rules on templates, primaries, checks and notice to
   * callers. The owner of a job that is only selected has not been asked.
   */
  acceptsRisks: boolean;
  /** True if the move's goal is not urgent. */
  isOptional?: boolean;
  /** The group's other allocations on these clients do not count as healthy. */
  avoided: ReadonlySet<string>;
  /** True if the leader's token may take the allocation out of Consul's rotation. */
  mayMark?: boolean;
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
  const { allocation, avoided } = stop;
  const group = job.groups.get(allocation.group);
  if (group === undefined) return { code: "group-removed" };
  const obstacle =
    tieToNode(group) ?? reasonTooSmall(group) ?? (stop.acceptsRisks ? undefined : riskOfMoving(group, stop.mayMark));
  if (obstacle !== undefined) return obstacle;
  // The replacement would run the current version, and only a running allocation shows that this version works.
  if (allocation.jobVersion !== job.version) return { code: "old-version" };
  const members = live.filter((one) => one.group === allocation.group);
  const others = members.filter(({ id }) => id !== allocation.id);
  if (members.length !== group.count || others.length === members.length) return { code: "group-incomplete" };
  const counted = others.filter(({ clientId }) => !avoided.has(clientId));
  const needed = minHealthyOthers(group);
  // The group is complete and large enough, so only the avoided clients can cause this.
  if (counted.length < needed) {
    const nodes = others.filter((one) => !counted.includes(one)).map(({ clientName }) => clientName);
    return { code: "too-few-healthy", needed, nodes: [...new Set(nodes)].sort(compareNames) };
  }
  if (healthOf === undefined) return undefined;
  // Without siblings, the allocation itself must be healthy. That shows that its replacement's health can be read too.
  for (const one of others.length === 0 ? members : counted) {
    const reason = unhealthy(one, healthOf);
    if (reason !== undefined && !sharesFault(one, stop, healthOf)) return reason;
  }
  return harmToCallers(stop, counted, healthOf);
}

export function reasonTooSmall({ count, minHealthy: text }: MovableGroup): GroupObstacle | undefined {
  if (text !== undefined && !/^\d+$/.test(text)) return { code: "invalid-min-healthy" };
  const minHealthy = text === undefined ? undefined : Number(text);
  return count > (minHealthy ?? 1) ? undefined : { code: "group-too-small", count, minHealthy };
}

/** Returns how many other allocations must be healthy. A low ibrl_min_healthy has no effect while the group is large. */
function minHealthyOthers({ count, minHealthy = "0" }: MovableGroup): number {
  return Math.max(Number(minHealthy), Math.min(DEFAULT_MIN_HEALTHY, count - 1));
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
  { allocation, acceptsRisks }: ProposedStop,
  counted: readonly GroupAllocation[],
  healthOf: HealthOf,
): StayReason | undefined {
  const { instances: own, rotation } = healthOf(allocation);
  // The operator may be examining the instance, and its replacement would go straight into rotation.
  if (!acceptsRisks && rotation?.isInMaintenance === true) return { code: "in-maintenance" };
  const siblings = counted.map((one) => ({
    allocationId: one.id,
    node: one.clientName,
    instances: healthOf(one).instances ?? [],
  }));
  const others = siblings.map(({ instances }) => instances);
  if (own !== undefined)
    return (
      lackOfStandIns(own, siblings) ??
      (acceptsRisks ? undefined : (primaryRole(own, others) ?? outageOf([own, ...others])))
    );
  // A bad network often makes the allocation's own checks unreadable. It could be a primary, so it leaves only at its
  // job's own request, and only if all checks of its siblings pass.
  const areFlawless = others.every((all) => all.length > 0 && all.every(({ level }) => level === LEVEL.passing));
  return acceptsRisks && others.length > 0 && areFlawless ? undefined : unhealthy(allocation, healthOf);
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

/** Returns why the group moves only if it `acceptsRisks`. dependent-jobs.ts has the reason that needs a look at other jobs. */
export function riskOfMoving(group: MovableGroup, mayMark = false): GroupObstacle | undefined {
  return risksOfMoving(group, mayMark)[0];
}

export function risksOfMoving(group: MovableGroup, mayMark = false): GroupObstacle[] {
  const { count, isRescheduled, restartingService, health, services } = group;
  const risks: GroupObstacle[] = isRescheduled ? [] : [{ code: "not-rescheduled" }];
  // A group of one has accepted its outage, which a delay would only lengthen.
  if (count <= 1) return risks;
  if (restartingService !== undefined) risks.push({ code: "restarts-itself", service: restartingService });
  if (health.isUnchecked) risks.push({ code: "no-check" });
  const canBeMarked = isMarkable(group);
  if (mayMark && canBeMarked) return risks;
  const undelayed = services.filter(({ shutdownDelayMs }) => shutdownDelayMs === 0);
  for (const [task, [{ name }]] of groupByKey(undelayed, (service) => service.task))
    risks.push({ code: "no-shutdown-delay", service: name, task, canBeMarked });
  return risks;
}

/**
 * Returns why the group does not even leave a faulty node. That is mostly something that a replacement would need from
 * the old node. A job plan cannot show this, because it places one more allocation, which has a new index and no
 * predecessor. See the volume checkers in Nomad's scheduler/feasible/feasible.go.
 */
export function tieToNode(group: MovableGroup): GroupObstacle | undefined {
  // If the client loses contact after the stop, Nomad starts the replacement although the old tasks might still run.
  if (group.mustNotOverlap) return { code: "must-not-overlap" };
  for (const { name, isSticky, isPerAllocation, isCsi, isMultiNode } of group.volumes) {
    if (isSticky) return { code: "sticky-volume", volume: name };
    if (isPerAllocation) return { code: "per-allocation-volume", volume: name };
    // A plan accepts a writer's claim that the same job holds, although the attachment on another node then fails.
    if (isCsi && !isMultiNode) return { code: "single-node-volume", volume: name };
  }
  // The replacement would lose the data, or wait until it is copied over the bad network.
  return group.hasStickyDisk ? { code: "sticky-disk" } : localData(group);
}

function localData({ volumes, writableMounts: [mount], mayLeaveData }: MovableGroup): GroupObstacle | undefined {
  if (mayLeaveData) return undefined;
  const volume = volumes.find(({ isCsi, isReadOnly }) => !isCsi && !isReadOnly);
  if (volume !== undefined) return { code: "local-data", kind: "host volume", name: volume.name };
  return mount === undefined ? undefined : { code: "local-data", kind: "mount", name: mount };
}
