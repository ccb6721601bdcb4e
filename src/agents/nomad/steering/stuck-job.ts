/**
 * Recognizes a stuck job, whose unfinished update Nomad could resume at the job's next evaluation. It does no I/O.
 * A job that still runs an older version is stuck, unless it is in a state that is known to be harmless. The tests of
 * test/harness/job-histories/ try these states on a real server, so run them before you add one.
 */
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
  /** Undefined while nothing shows that the update has failed. */
  revertTo: number | undefined;
  /** True if the update continues only with each further evaluation. Any other hold without a revert ends by itself. */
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

/** Returns undefined if an evaluation of the job is harmless. */
export function judgeUpdate(
  update: JobUpdate,
  clients: UnusualClients,
): Pick<StuckJob, "revertTo" | "needsEvaluation"> | undefined {
  const exposed = update.allocations.filter(({ clientId }) => !clients.unready.has(clientId));
  const olderVersion = olderVersionRunning(exposed, update.version);
  if (olderVersion === undefined) return undefined;
  const state = update.isSystem ? systemState(update, exposed, clients.old) : serviceState(update);
  if (state === "harmless") return undefined;
  return state === "stalled"
    ? { revertTo: olderVersion }
    : { revertTo: undefined, ...(state === "halted" && { needsEvaluation: true }) };
}

/**
 * Returns the oldest version before `version` that still runs, because no later one has replaced all of its allocations.
 * An unhealthy allocation does not count: it is what a revert has yet to replace. If only such allocations are left, a
 * write can therefore also replace them by a new version that is no better.
 */
export function olderVersionRunning(allocations: readonly Allocation[], version: number): number | undefined {
  const running = allocations.filter(
    ({ isLive, status, wasHealthy }) => isLive && status === "running" && wasHealthy !== false,
  );
  const oldest = running.reduce((least, { jobVersion }) => Math.min(least, jobVersion), version);
  return oldest < version ? oldest : undefined;
}

type UpdateState = "harmless" | "starting" | "halted" | "stalled";

/** A service's deployment limits its update even after it has failed, but Nomad collects it once its allocations have ended. */
function serviceState({ version, canaryGroups, deployment, isEvaluated, allocations }: JobUpdate): UpdateState {
  // The evaluation that is due makes the deployment.
  if (!isEvaluated) return "harmless";
  if (deployment === undefined) return "stalled";
  // Nothing of a rejected canary's deployment runs, so Nomad can collect that deployment at any moment.
  return deployment === "failed" && lacksCanary(canaryGroups, allocations, version) ? "stalled" : "harmless";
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
function systemState(update: JobUpdate, exposed: readonly Allocation[], oldClients: ReadonlySet<string>): UpdateState {
  const { version, deployment, allocations } = update;
  if (!update.isEvaluated) return "starting";
  const getsNoDeployment = !update.wantsDeployments || oldClients.size > 0;
  const isUnderWay = deployment === "running" || (deployment === undefined && getsNoDeployment);
  const current = allocations.filter(({ jobVersion }) => jobVersion === version);
  if (!isUnderWay || current.some((one) => one.status === "failed" || one.wasHealthy === false)) return "stalled";
  const outdatedGroups = new Set(
    exposed.filter((one) => one.isLive && one.jobVersion < version).map(({ group }) => group),
  );
  const eachGroupHas = (test: (one: JobUpdate["allocations"][number]) => boolean) =>
    [...outdatedGroups].every((group) => current.some((one) => one.group === group && one.isLive && test(one)));
  if (!eachGroupHas(() => true)) return "stalled";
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

/** Returns the commands that end these holds. The others end by themselves. */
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
  const [command] = releaseCommands([hold]);
  if (command === undefined) return `IBRL releases ${names} when a new allocation of ${hold.job.jobId} is healthy.`;
  return hold.job.needsEvaluation
    ? `Nomad makes no deployment for ${hold.job.jobId}. To release ${names}, repeat \`${command}\` until every client has the new version.`
    : `To release ${names}, run \`${command}\`.`;
}
