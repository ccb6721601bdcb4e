/**
 * Decides which jobs and groups the cluster's owner has selected for rebalancing, with --rebalance and
 * --rebalance-except. It does no I/O. move-keys.ts weighs the result against a job's own keys.
 */
import { matching } from "../../../base/fields.js";
import * as json from "../../../base/json/json-fields.js";
import { matchesWildcard } from "../../../base/text/wildcard.js";
import { taskGroups } from "../decode.js";
import { JOB_PREFIX } from "../job-meta.js";
import type { JobName } from "../job-name.js";
import type { MovableGroup, MovableJob } from "./jobs.js";
import { HAS_MOVE_MODE, readMoveKeys, type SelectionVerdict } from "./move-keys.js";
import type { Doubt } from "./stateless.js";

/** A job's ID can contain slashes, but no white space. */
export const SELECTION_ENTRY_RULE = /^[A-Za-z0-9*-]{1,128}(\/[^\s,]+)?$/;
const entries = json.array(matching(SELECTION_ENTRY_RULE));

export type Selection = ReturnType<typeof selectionField.read>;
export const selectionField = json.object({
  /** The entries of --rebalance and of --rebalance-except: `NAMESPACE` or `NAMESPACE/JOB`, with `*` as a wildcard. */
  include: entries,
  except: entries,
  /** The services that are a policy's target. A move of one would make every job that follows the policy move too. */
  targetServices: json.array(json.text),
});

/** The part that the owner has written. */
export type SelectionEntries = Pick<Selection, "include" | "except">;

export const NO_SELECTION: Selection = { include: [], except: [], targetServices: [] };

/** The jobs of `hypercore install`. */
const INSTALLED_JOBS = ["hypercore-ibrl", "hypercore-ibrl-controller"];

/** Returns true for a job of the install, and for a spawned workload. */
export function isIbrlJob({ jobId }: JobName): boolean {
  return jobId.startsWith(JOB_PREFIX) || INSTALLED_JOBS.includes(jobId);
}

/** Splits an entry into its two patterns. */
export function parseEntry(entry: string): JobName {
  const [namespace = "", ...parts] = entry.split("/");
  return { namespace, jobId: parts.join("/") || "*" };
}

export function matchesEntry(entry: string, { namespace, jobId }: JobName): boolean {
  const patterns = parseEntry(entry);
  return matchesWildcard(patterns.namespace, namespace) && matchesWildcard(patterns.jobId, jobId);
}

/** Returns the patterns of the namespaces in which jobs can be selected. */
export function selectedNamespaces({ include }: SelectionEntries): string[] {
  return [...new Set(include.map((entry) => parseEntry(entry).namespace))];
}

/** Returns Nomad's filter for the jobs that have a key or might be selected. */
export function movableJobsFilter(selection: Selection): string {
  // A namespace has no character besides the wildcard that is special in a regular expression.
  const namespaces = selectedNamespaces(selection).join("|").replaceAll("*", ".*");
  if (namespaces === "") return HAS_MOVE_MODE;
  return `${HAS_MOVE_MODE} or (Type == "service" and Namespace matches "^(${namespaces})$")`;
}

/** Judges a job by its name, which is all that Nomad's list of jobs shows. Its groups can still be left out. */
export function selectJob({ include, except }: SelectionEntries, name: JobName): SelectionVerdict {
  if (except.some((entry) => matchesEntry(entry, name))) return "excepted";
  if (!include.some((entry) => matchesEntry(entry, name))) return "unmatched";
  return isIbrlJob(name) ? "ibrl-job" : "selected";
}

/** Returns the job with the `selection` and the `rebalanceMode` that result for it and for each of its groups. */
export function withSelection(job: MovableJob, selection: Selection): MovableJob {
  const verdict = selectJob(selection, job);
  if (verdict === "unmatched") return job;
  const isNamed = selection.include.some((entry) => !entry.includes("*") && entry === `${job.namespace}/${job.jobId}`);
  const documents = taskGroups.read(job.document);
  const groups = [...job.groups].map(([name, group]) => {
    const document = documents.find(({ Name }) => Name === name) ?? {};
    const skipped = verdict === "selected" ? reasonToSkip(group, selection, isNamed) : undefined;
    return [name, { ...group, ...readMoveKeys(job.document, document, skipped ?? verdict) }] as const;
  });
  return { ...job, ...readMoveKeys(job.document, {}, verdict), groups: new Map(groups) };
}

/** The job's owner has not been asked, so the group must show that it tolerates a move. */
function reasonToSkip(
  { services, hasRebalanceKey, doubt }: MovableGroup,
  { targetServices }: Selection,
  isNamed: boolean,
): SelectionVerdict | undefined {
  if (hasRebalanceKey) return undefined;
  // Consul ignores the case of a service's name.
  const targets = new Set(targetServices.map((name) => name.toLowerCase()));
  if (services.some(({ name }) => targets.has(name.toLowerCase()))) return "policy-target";
  return isNamed ? undefined : doubt;
}

/** Every advice to name a job comes with this sentence. */
export const LOSS_TEXT = "A move loses an allocation's memory, files and running work, as a drain does.";

const DOUBT_TEXTS: Readonly<Record<Doubt, string>> = {
  "stateful-server":
    "it runs Vault, a Consul server or Alertmanager. A replacement would be sealed, or lack the Raft log or the silences.",
  "data-store": "it runs the image or the command of a database, a queue or a cache. A replacement would start empty.",
  "data-directory":
    "it uses the allocation's directory, a data directory in local/ or a database file, which would be empty in a replacement.",
  "writable-mount":
    "it can write to a mount with a relative source, and a replacement would lack those files. " +
    "If the task only reads there, add :ro to the volume, or readonly = true to the mount.",
  "alloc-index": "it uses NOMAD_ALLOC_INDEX, so each allocation may have its own role or data.",
  "large-disk": "it asks for more than the default ephemeral disk, and so probably keeps files.",
  "long-kill-timeout": "its kill_timeout is above a minute, so it probably does long work.",
  "static-port": "it has a static port, which callers may reach at a fixed address.",
  "no-check": "it has no health check. Add an HTTP or gRPC check. Only a group without a service can move without any.",
  "no-web-check": "it has no HTTP or gRPC check, and so may not be a web service. If it is one, add such a check.",
  "unpinned-image":
    "an image has no tag, or one without a digit such as latest or stable, so a replacement could run a newer version. " +
    "Give the image a version's tag or a digest.",
  "unpinned-artifact":
    "nothing pins an artifact, so a replacement could download a newer version. " +
    "Give the artifact a checksum, a version in its path, or the ref of a release or a commit.",
};

const NEVER_SELECTED_TEXTS: ReadonlyMap<string, string> = new Map([
  ["ibrl-job", "--rebalance never selects IBRL's own jobs or spawned workloads."],
  ["policy-target", "--rebalance skips the group, because its service is the target of a policy."],
]);

/**
 * Says why the selection skips a group that it matches, and what would change that. Without `job`, the text quotes no job
 * file. Returns undefined for any other verdict.
 */
export function skipText(verdict: string, job?: JobName): string | undefined {
  if (!Object.hasOwn(DOUBT_TEXTS, verdict)) return NEVER_SELECTED_TEXTS.get(verdict);
  return (
    `--rebalance skips the group, because ${DOUBT_TEXTS[verdict as Doubt]} ${LOSS_TEXT} If its owner accepts that, ` +
    `add the job's exact name${job ? `, ${job.namespace}/${job.jobId},` : ""} to --rebalance.`
  );
}
