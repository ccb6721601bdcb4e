/** Says what would go wrong when a task group is moved, and how to prevent it. It is pure. */
import { type GroupService, type ServiceName, servicesOfGroup } from "../../../agents/nomad/calls/service-uses.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { firstNamesText } from "../../../beacon/diagnosis/summary/own-failures.js";
import type { Health } from "../health/health.js";
import { lackOfStandIns, outageOf, type Sibling } from "../moves/caller-rules.js";
import { jobText } from "../moves/move-step.js";
import { stayText } from "../moves/stay-reason.js";

/** A job that restarts whenever the instances of one of these services change. */
export interface DependentJob extends JobName {
  services: readonly ServiceName[];
}

const MAX_NAMED_JOBS = 10;

export function moveWarnings(job: MovableJob, group: string, dependents: readonly DependentJob[]): string[] {
  if (!job.followsRanks || !job.isService) return [];
  const services = servicesOfGroup(job.document, group);
  // A delay would only lengthen the outage of a group of one.
  const isSingle = job.groups.get(group)?.count === 1;
  const abrupt = services.filter(({ hasShutdownDelay }) => !hasShutdownDelay && !isSingle);
  const restarts = services.flatMap((service) => templateWarning(service, job, dependents) ?? []);
  return [...new Set([...abrupt.map(delayWarning), ...restarts])];
}

/** Applies the leader's last check to a healthy group, to find an active instance beside standbys before a failover does. */
export function callerWarning(members: readonly (Health & Omit<Sibling, "instances">)[]): string | undefined {
  if (members.some(({ problem }) => problem !== undefined)) return undefined;
  const all = members.map((one) => ({ ...one, instances: one.instances ?? [] }));
  const lacks = all.flatMap(({ instances }, i) => lackOfStandIns(instances, all.toSpliced(i, 1)) ?? []);
  const reason = lacks[0] ?? outageOf(all.map(({ instances }) => instances));
  return reason && `At least one allocation would stay behind after a failover. ${stayText(reason, 0)}`;
}

function delayWarning({ name, task }: GroupService): string {
  const place = task === undefined ? "the group" : `the task "${task}", because a group's delay does not cover it`;
  return (
    `The service ${name} has no effective shutdown_delay, so a move can make requests fail. ` +
    `Add shutdown_delay = "10s" to ${place}.`
  );
}

function templateWarning({ name, provider }: ServiceName, job: JobName, dependents: readonly DependentJob[]) {
  const names = dependents
    // Nomad's registry has separate services in each namespace.
    .filter(({ namespace }) => provider === "consul" || namespace === job.namespace)
    .filter(({ services }) => services.some((one) => one.name === name && one.provider === provider))
    .map(jobText)
    .sort();
  if (names.length === 0) return undefined;
  const jobs = firstNamesText({ count: names.length, first: names.slice(0, MAX_NAMED_JOBS) });
  return (
    `Each move restarts the ${names.length === 1 ? "job" : "jobs"} ${jobs}, because a template there lists the service ${name}. ` +
    'Give that template change_mode = "signal" with a change_signal, so that the task reloads it instead.'
  );
}
