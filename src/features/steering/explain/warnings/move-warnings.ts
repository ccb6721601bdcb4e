/** Says what would go wrong when a task group is moved, and how to prevent it. It is pure. */
import { type EarlyEnd, earlyEnds, type GroupService } from "../../../../agents/nomad/calls/service-uses.js";
import type { MovableJob } from "../../../../agents/nomad/steering/jobs.js";
import type { Health } from "../../health/health.js";
import { lackOfStandIns, outageOf, primaryRole, type Sibling } from "../../moves/caller-rules.js";
import { stayText } from "../../moves/stay-reason.js";

/** These warnings do not hold the group back, because the job file does not show whether requests need both tasks. */
export function earlyEndWarnings(job: MovableJob, name: string): string[] {
  // A delay would only lengthen the outage of a group of one.
  return job.groups.get(name)?.count === 1 ? [] : earlyEnds(job.document, name).map(earlyEndWarning);
}

/** Names the services with a port but no check. A group without any check has a reason to stay instead. */
export function uncheckedServices(services: readonly GroupService[]): string[] {
  if (!services.some(({ hasCheck }) => hasCheck)) return [];
  return [...new Set(services.filter(({ hasPort, hasCheck }) => hasPort && !hasCheck).map(({ name }) => name))];
}

/**
 * Warns if a healthy group would fail the leader's last check before a stop, as an active instance with standbys does.
 * Its owner then learns of that before a failover.
 */
export function callerWarning(members: readonly (Health & Omit<Sibling, "instances">)[]): string | undefined {
  if (members.some(({ problem }) => problem !== undefined)) return undefined;
  const all = members.map((one) => ({ ...one, instances: one.instances ?? [] }));
  const lacks = all.flatMap(({ instances }, i) => lackOfStandIns(instances, all.toSpliced(i, 1)) ?? []);
  const served = all.map(({ instances }) => instances);
  const primaries = served.flatMap((own, i) => primaryRole(own, served.toSpliced(i, 1)) ?? []);
  const reason = lacks[0] ?? primaries[0] ?? outageOf(served);
  return reason && `At least one allocation would stay behind after a failover. ${stayText(reason, 0)}`;
}

function earlyEndWarning({ task, proxy, neededDelayS }: EarlyEnd): string {
  const fix =
    neededDelayS === undefined
      ? "move that service into the group, and give the group a shutdown_delay"
      : `add shutdown_delay = "${neededDelayS}s" to the task "${task}"`;
  return `The task "${task}" stops before the task "${proxy}", which has a service. If requests need both tasks, ${fix}.`;
}
