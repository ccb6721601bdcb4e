/** Says what would go wrong when a task group is moved, and how to prevent it. It is pure. */
import {
  type EarlyEnd,
  earlyEnds,
  type GroupService,
  type ServiceName,
  servicesOfGroup,
  servicesThatRestart,
} from "../../../agents/nomad/calls/service-uses.js";
import { taskGroups } from "../../../agents/nomad/decode.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { firstNamesText } from "../../../beacon/diagnosis/summary/own-failures.js";
import { formatTimeSpan } from "../../../base/text/time-text.js";
import type { Health } from "../health/health.js";
import { lackOfStandIns, outageOf, type Sibling } from "../moves/caller-rules.js";
import { jobText } from "../moves/move-step.js";
import { stayText } from "../moves/stay-reason.js";

/** A job that restarts whenever the instances of one of these services change. */
export interface DependentJob extends JobName {
  services: readonly ServiceName[];
}

const MAX_NAMED_JOBS = 10;

export function moveWarnings(job: MovableJob, name: string, dependents: readonly DependentJob[]): string[] {
  const group = job.groups.get(name);
  if (!(group?.followsRanks || group?.isDryRun) || !job.isService) return [];
  const services = servicesOfGroup(job.document, name);
  const restarted = [otherGroupsOf(job, name), ...dependents.filter((one) => jobKey(one) !== jobKey(job))];
  const delays = [
    ...services.filter(({ hasShutdownDelay }) => !hasShutdownDelay).map(delayWarning),
    ...earlyEnds(job.document, name).map(earlyEndWarning),
  ];
  const warnings = [
    // A delay would only lengthen the outage of a group of one.
    ...(group.count === 1 ? [] : delays),
    ...(group.health.isUnchecked ? [uncheckedWarning(group.health.minHealthyMs)] : []),
    ...services.flatMap((service) => templateWarning(service, job, restarted) ?? []),
  ];
  return [...new Set(warnings)];
}

/** Names the services with a port but no check. A group without any check has a warning and a longer wait instead. */
export function uncheckedServices(services: readonly GroupService[]): string[] {
  if (!services.some(({ hasCheck }) => hasCheck)) return [];
  return [...new Set(services.filter(({ hasPort, hasCheck }) => hasPort && !hasCheck).map(({ name }) => name))];
}

/** Leaves out the group's own templates, because those already prevent its moves (`restarts-itself`). */
function otherGroupsOf({ namespace, jobId, document }: MovableJob, name: string): DependentJob {
  const TaskGroups = taskGroups.read(document).filter(({ Name }) => Name !== name);
  return { namespace, jobId, services: servicesThatRestart({ TaskGroups }) };
}

/**
 * Warns if a healthy group would fail the leader's last check before a stop, as an active instance with standbys does.
 * Its owner then learns of that before a failover.
 */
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

function earlyEndWarning({ task, proxy, neededDelayS }: EarlyEnd): string {
  const fix =
    neededDelayS === undefined
      ? "move that service into the group, and give the group a shutdown_delay"
      : `add shutdown_delay = "${neededDelayS}s" to the task "${task}"`;
  return `The task "${task}" stops before the task "${proxy}", which has a service. If requests need both tasks, ${fix}.`;
}

function uncheckedWarning(waitMs: number): string {
  return (
    "None of the group's services has a check, so a replacement gets requests before it is ready, " +
    `and it counts as healthy only after ${formatTimeSpan(waitMs)}. Add a check to the service that takes the requests.`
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
