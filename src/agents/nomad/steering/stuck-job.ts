/**
 * Recognizes a stuck job, whose unfinished update Nomad could resume at the job's next evaluation. It does no I/O.
 * A job that still runs an older version is stuck, unless it is in a state that is known to be harmless. The tests of
 * test/harness/job-histories/ try these states on a real server, so run them before you add one.
 */
import { groupBy } from "../../../base/group-by.js";
import * as json from "../../../base/json/json-fields.js";
import { someNames } from "../../../base/text/figure-text.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import type { JobName } from "../job-name.js";
import type { GroupAllocation } from "./allocations.js";
import { allowsDatacenter } from "./placement-rules.js";

/** The time after which an allocation of a deployment counts as started, although Nomad has not judged its health. */
const START_MS = 60_000;

type Allocation = Pick<GroupAllocation, "clientId" | "group" | "jobVersion" | "status" | "isLive" | "wasHealthy">;

export interface JobUpdate {
  version: number;
  /** True for a system job. Before Nomad 1.11 it has no deployments, and must not be tested. */
  isSystem: boolean;
  /** The groups that an update gives canaries. */
  canaryGroups: readonly string[];
  /** False if every group has `max_parallel = 0`. */
  wantsDeployments: boolean;
  /** True if neither the job nor a group limits how many allocations one evaluation replaces. */
  replacesAllAtOnce: boolean;
  /** The state of the current version's deployment. Undefined if there is none, or Nomad has collected it. */
  deployment: "running" | "paused" | "failed" | undefined;
  /** False until the scheduler has seen the current version. */
  isEvaluated: boolean;
  allocations: readonly (Allocation & { ageMs: number })[];
}

/** The clients that the job can use, as far as they differ from the usual. */
export interface UnusualClients {
  /** An evaluation cannot replace the allocations on these clients. */
  unready: ReadonlySet<string>;
  /** These clients are too old to judge a system job's health, so Nomad makes no deployment for that job. */
  old: ReadonlySet<string>;
}

export const NO_UNUSUAL_CLIENTS: UnusualClients = { unready: new Set(), old: new Set() };

export interface JobRevert extends JobName {
  revertTo: number;
}

export interface StuckJob extends JobName {
  /** Undefined while nothing shows that the update has failed, and if the job needs a repair. */
  revertTo: number | undefined;
  /** True if the update has failed, and no older version that still runs was ever healthy. */
  needsRepair?: true;
  /** True if the update continues only with each further evaluation. Any other hold that has not failed ends by itself. */
  needsEvaluation?: true;
  /** A change of any of these clients makes Nomad evaluate the job. A datacenter can contain the wildcard `*`. */
  reach: { pool: string; datacenters: readonly string[] } | { clientIds: ReadonlySet<string> };
}

export interface HoldableClient {
  id: string;
  name: string;
  pool: string;
  datacenter: string;
}

/** IBRL changes nothing on the clients that a stuck job holds. */
export interface Hold {
  job: StuckJob;
  clients: readonly HoldableClient[];
}

type Verdict = Pick<StuckJob, "revertTo" | "needsRepair" | "needsEvaluation">;

/** True if the job stays stuck until a person reverts or repairs it. */
export function hasFailed({ revertTo, needsRepair }: Verdict): boolean {
  return revertTo !== undefined || needsRepair === true;
}

/** Returns undefined if an evaluation of the job is harmless. */
export function judgeUpdate(update: JobUpdate, clients: UnusualClients): Verdict | undefined {
  const exposed = update.allocations.filter(({ clientId }) => !clients.unready.has(clientId));
  if (update.isSystem) return judgeSystemUpdate(update, exposed, clients.old);
  const revertTo = olderVersionRunning(exposed, update.version);
  return revertTo !== undefined && isServiceStalled(update) ? { revertTo } : undefined;
}

/**
 * Nomad judges an allocation's health only once. One that has missed its deadline can serve for months, so it is
 * protected too. But it can also be what a revert has yet to replace, so its version is never advised.
 */
function judgeSystemUpdate(
  update: JobUpdate,
  exposed: JobUpdate["allocations"],
  oldClients: ReadonlySet<string>,
): Verdict | undefined {
  const outdated = exposed.filter((one) => one.isLive && one.jobVersion < update.version);
  if (!outdated.some(({ status }) => status === "running")) return undefined;
  const revertTo = olderVersionRunning(withoutUnhealthyVersions(outdated), update.version);
  const state = systemState(update, outdated, { oldClients, canRevert: revertTo !== undefined });
  if (state === "harmless") return undefined;
  if (state === "stalled") return { revertTo, ...(revertTo === undefined && { needsRepair: true }) };
  return { revertTo: undefined, ...(state === "halted" && { needsEvaluation: true }) };
}

/**
 * A version is unhealthy if one of its groups has an unhealthy allocation, and no healthy one. An allocation that was
 * placed after its version's deployment has no health, so the others speak for it.
 */
function withoutUnhealthyVersions(allocations: readonly Allocation[]): Allocation[] {
  return groupBy(allocations, ({ jobVersion }) => jobVersion).flatMap((ofVersion) => {
    const healthy = ofVersion.filter(({ wasHealthy }) => wasHealthy);
    const unhealthyGroups = new Set(ofVersion.flatMap(({ group, wasHealthy }) => (wasHealthy === false ? group : [])));
    if (unhealthyGroups.size === 0) return ofVersion;
    return unhealthyGroups.isSubsetOf(new Set(healthy.map(({ group }) => group))) ? healthy : [];
  });
}

/**
 * Returns the oldest version before `version` that still runs, because no later one has replaced all of its allocations.
 * An unhealthy allocation does not count: it is what a revert has yet to replace.
 */
export function olderVersionRunning(allocations: readonly Allocation[], version: number): number | undefined {
  const running = allocations.filter(
    ({ isLive, status, wasHealthy }) => isLive && status === "running" && wasHealthy !== false,
  );
  const oldest = running.reduce((least, { jobVersion }) => Math.min(least, jobVersion), version);
  return oldest < version ? oldest : undefined;
}

/** A service's deployment limits its update even after it has failed, but Nomad collects it once its allocations have ended. */
function isServiceStalled({ version, canaryGroups, deployment, isEvaluated, allocations }: JobUpdate): boolean {
  // The evaluation that is due makes the deployment.
  if (!isEvaluated) return false;
  if (deployment === undefined) return true;
  // Nothing of a rejected canary's deployment runs, so Nomad can collect that deployment at any moment.
  return deployment === "failed" && lacksCanary(canaryGroups, allocations, version);
}

/** A group that the update does not change gets the new version in place, so each group is judged by itself. */
export function lacksCanary(canaryGroups: readonly string[], allocations: readonly Allocation[], version: number) {
  const hasCanary = (group: string) =>
    allocations.some((one) => one.group === group && one.jobVersion === version && one.isLive);
  return !canaryGroups.every(hasCanary);
}

/**
 * Each evaluation of a system job replaces more allocations, also if its deployment is paused or has failed. It stops
 * the old one before it tests whether the new one fits.
 *
 * Without a deployment, a rolling update halts after its first allocations. A version that works only there looks like a
 * good one, and nothing would stop our writes from spreading it to every client.
 */
function systemState(
  update: JobUpdate,
  outdated: JobUpdate["allocations"],
  { oldClients, canRevert }: { oldClients: ReadonlySet<string>; canRevert: boolean },
): "harmless" | "starting" | "halted" | "stalled" {
  const { version, deployment, allocations } = update;
  if (!update.isEvaluated) return "starting";
  const current = allocations.filter(({ jobVersion }) => jobVersion === version);
  if (current.some((one) => one.status === "failed" || one.wasHealthy === false)) return "stalled";
  const outdatedGroups = new Set(outdated.map(({ group }) => group));
  const eachGroupHas = (test: (one: JobUpdate["allocations"][number]) => boolean) =>
    [...outdatedGroups].every((group) => current.some((one) => one.group === group && one.isLive && test(one)));
  // A halted repair whose only allocation a drain has taken looks the same, although an evaluation would continue it.
  if (!eachGroupHas(() => true)) return "stalled";
  // Nomad makes no deployment after one that has failed, so the job's repair or revert halts.
  if (deployment === undefined && !canRevert) {
    // A revert takes over the allocations that the bad version has not reached, so they are older than that version's.
    const oldestMs = outdated.reduce((most, { ageMs }) => Math.max(most, ageMs), 0);
    if (eachGroupHas(({ ageMs }) => ageMs >= oldestMs)) return "harmless";
    return eachGroupHas((one) => one.wasHealthy ?? oldClients.has(one.clientId)) ? "halted" : "starting";
  }
  const getsNoDeployment = !update.wantsDeployments || oldClients.size > 0;
  const isUnderWay = deployment === "running" || (deployment === undefined && getsNoDeployment);
  if (!isUnderWay) return "stalled";
  if (deployment === undefined)
    return update.replacesAllAtOnce && eachGroupHas(({ wasHealthy }) => wasHealthy === true) ? "harmless" : "halted";
  // A running deployment counts an allocation against `max_parallel` until its health is known.
  return eachGroupHas((one) => one.wasHealthy ?? one.ageMs >= START_MS) ? "harmless" : "starting";
}

const groupUpdates = json.property(
  "TaskGroups",
  json.arrayOrEmpty(
    json.object({
      name: json.at("Name", json.text),
      count: json.at("Count", json.count),
      canaries: json.at("Update.Canary", json.withDefault(json.count, 0)),
      maxParallel: json.at("Update.MaxParallel", json.withDefault(json.count, 0)),
    }),
  ),
);

export function canaryGroupsOf(job: json.JsonObject): string[] {
  return groupUpdates.read(job).flatMap(({ name, count, canaries }) => (count > 0 && canaries > 0 ? name : []));
}

export function wantsDeployments(job: json.JsonObject): boolean {
  return groupUpdates.read(job).some(({ maxParallel }) => maxParallel > 0);
}

const jobLimit = json.property("Update", json.optional(json.object({ MaxParallel: json.count })));

/** A group with `max_parallel = 0` gets the job's limit, which is one unless the job's own block says otherwise. */
export function replacesAllAtOnce(job: json.JsonObject): boolean {
  return !wantsDeployments(job) && (jobLimit.read(job)?.MaxParallel ?? 0) === 0;
}

/** Returns each job that holds any of these clients, with those that it holds. */
export function holdsOn(clients: readonly HoldableClient[], jobs: readonly StuckJob[]): Hold[] {
  return jobs
    .map((job) => ({ job, clients: clients.filter((client) => reaches(job, client)) }))
    .filter((hold) => hold.clients.length > 0);
}

export function heldIds(holds: readonly Hold[]): Set<string> {
  return new Set(holds.flatMap(({ clients }) => clients.map(({ id }) => id)));
}

export function reaches({ reach }: Pick<StuckJob, "reach">, client: Omit<HoldableClient, "name">): boolean {
  if ("clientIds" in reach) return reach.clientIds.has(client.id);
  return (reach.pool === "all" || reach.pool === client.pool) && allowsDatacenter(reach.datacenters, client.datacenter);
}

/** An equals sign after the flag would become inline code in a chat message. */
export function revertCommand({ namespace, jobId, revertTo }: JobRevert): string {
  return `nomad job revert -namespace ${quoteForShell(namespace)} ${quoteForShell(jobId)} ${revertTo}`;
}

/** Returns the commands that end these holds. The others need a repair of the job, or end by themselves. */
export function releaseCommands(holds: readonly Hold[]): string[] {
  return holds.flatMap(({ job: { revertTo, needsEvaluation, namespace, jobId } }) => {
    if (revertTo !== undefined) return revertCommand({ namespace, jobId, revertTo });
    return needsEvaluation ? `nomad job eval -namespace ${quoteForShell(namespace)} ${quoteForShell(jobId)}` : [];
  });
}

/** Says why the clients stay as they are, and how to release them. */
export function holdText(holds: readonly Hold[]): string {
  const jobs = `the ${holds.length === 1 ? "job" : "jobs"} ${someNames(holds.map(({ job }) => job.jobId))}`;
  const reason = `IBRL does not change held clients, because Nomad could then resume the unfinished update of ${jobs}.`;
  return [reason, ...holds.map(releaseText)].join(" ");
}

export function releaseText(hold: Hold): string {
  const names = someNames(hold.clients.map(({ name }) => name).sort());
  if (hold.job.needsRepair)
    return (
      `No older version of ${hold.job.jobId} that still runs was ever healthy, so there is none to revert to. ` +
      `To release ${names}, run a version that becomes healthy: repair the job's check, or raise its \`healthy_deadline\`.`
    );
  const [command] = releaseCommands([hold]);
  if (command === undefined) return `IBRL releases ${names} when a new allocation of ${hold.job.jobId} is healthy.`;
  return hold.job.needsEvaluation
    ? `Nomad makes no deployment for ${hold.job.jobId}. To release ${names}, repeat \`${command}\` until every client has the new version.`
    : `To release ${names}, run \`${command}\`.`;
}
