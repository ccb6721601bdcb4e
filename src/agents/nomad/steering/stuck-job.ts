/**
 * Recognizes a stuck job, whose failed or rejected update Nomad would resume at the job's next evaluation. It does no
 * I/O. A failed deployment is no evidence, because Nomad collects it within minutes.
 */
import * as json from "../../../base/json/json-fields.js";
import { someNames } from "../../../base/text/figure-text.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import type { JobName } from "../job-name.js";
import type { GroupAllocation } from "./allocations.js";
import { allowsDatacenter } from "./placement-rules.js";

export interface JobUpdate {
  version: number;
  /** True for a system job. Before Nomad 1.11 it has no deployments, and must not be tested. */
  isSystem: boolean;
  /** The groups that an update gives canaries. */
  canaryGroups: readonly string[];
  /** The state of the current version's deployment, if that is active. */
  deployment: "running" | "paused" | undefined;
  allocations: readonly Pick<
    GroupAllocation,
    "clientId" | "group" | "jobVersion" | "status" | "isLive" | "wasHealthy"
  >[];
}

export interface JobRevert extends JobName {
  revertTo: number;
}

export interface StuckJob extends JobRevert {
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

/** Returns the version to revert a stuck job to, or undefined if the job is not stuck. */
export function versionToRevertTo(update: JobUpdate, isReady: (clientId: string) => boolean): number | undefined {
  const onReadyClients = update.allocations.filter(({ clientId }) => isReady(clientId));
  return hasStalled(update) ? olderVersionRunning(onReadyClients, update.version) : undefined;
}

/**
 * Returns the oldest version before `version` that still runs, because no later one has replaced all of its allocations.
 * An unhealthy allocation does not count: it is what a revert has yet to replace.
 */
export function olderVersionRunning(allocations: JobUpdate["allocations"], version: number): number | undefined {
  const running = allocations.filter(
    ({ isLive, status, wasHealthy }) => isLive && status === "running" && wasHealthy !== false,
  );
  const oldest = running.reduce((least, { jobVersion }) => Math.min(least, jobVersion), version);
  return oldest < version ? oldest : undefined;
}

function hasStalled({ version, isSystem, canaryGroups, deployment, allocations }: JobUpdate): boolean {
  const current = allocations.filter(({ jobVersion }) => jobVersion === version);
  // A system deployment runs until its progress deadline, and each evaluation meanwhile replaces more good allocations.
  if (isSystem)
    return deployment !== "running" || current.some((one) => one.status === "failed" || one.wasHealthy === false);
  // A group that the update does not change gets the new version in place, so each group is judged by itself.
  const hasNoCanary = (name: string) => !current.some(({ group, isLive }) => group === name && isLive);
  return deployment === undefined && canaryGroups.some(hasNoCanary);
}

const groupUpdates = json.property(
  "TaskGroups",
  json.arrayOrEmpty(
    json.object({
      name: json.at("Name", json.text),
      count: json.at("Count", json.count),
      canaries: json.at("Update.Canary", json.withDefault(json.count, 0)),
    }),
  ),
);

export function canaryGroupsOf(job: json.JsonObject): string[] {
  return groupUpdates.read(job).flatMap(({ name, count, canaries }) => (count > 0 && canaries > 0 ? name : []));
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

function reaches({ reach }: StuckJob, client: HoldableClient): boolean {
  if ("clientIds" in reach) return reach.clientIds.has(client.id);
  return (reach.pool === "all" || reach.pool === client.pool) && allowsDatacenter(reach.datacenters, client.datacenter);
}

/** An equals sign after the flag would become inline code in a chat message. */
export function revertCommand({ namespace, jobId, revertTo }: JobRevert): string {
  return `nomad job revert -namespace ${quoteForShell(namespace)} ${quoteForShell(jobId)} ${revertTo}`;
}

/** Says why the clients stay as they are, and how to release them. */
export function holdText(holds: readonly Hold[]): string {
  const jobs = `the ${holds.length === 1 ? "job" : "jobs"} ${someNames(holds.map(({ job }) => job.jobId))}`;
  const reason = `IBRL does not change held clients, because Nomad would then resume the failed or rejected update of ${jobs}.`;
  return [reason, ...holds.map(releaseText)].join(" ");
}

export function releaseText({ job, clients }: Hold): string {
  return `To release ${someNames(clients.map(({ name }) => name).sort())}, run \`${revertCommand(job)}\`.`;
}
