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
import { staticPortsOf } from "./placement-rules.js";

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
    const skipped = verdict === "selected" ? reasonToSkip(group, document, selection, isNamed) : undefined;
    return [name, { ...group, ...readMoveKeys(job.document, document, skipped ?? verdict) }] as const;
  });
  return { ...job, ...readMoveKeys(job.document, {}, verdict), groups: new Map(groups) };
}

/** The job's owner has not been asked, so the group must show that it tolerates a move. */
function reasonToSkip(
  { services, hasRebalanceKey }: MovableGroup,
  document: json.JsonObject,
  { targetServices }: Selection,
  isNamed: boolean,
): SelectionVerdict | undefined {
  if (hasRebalanceKey) return undefined;
  // Consul ignores the case of a service's name.
  const targets = new Set(targetServices.map((name) => name.toLowerCase()));
  if (services.some(({ name }) => targets.has(name.toLowerCase()))) return "policy-target";
  if (isNamed) return undefined;
  // Callers of a static port often have the client's address in their configuration.
  if (staticPortsOf(document).length > 0) return "static-port";
  return services.some(({ hasCheck }) => hasCheck) ? undefined : "no-check";
}

/** Says why the selection leaves a group out, and what would change that. */
export function notSelectedText(verdict: Exclude<SelectionVerdict, "selected">, { namespace, jobId }: JobName): string {
  const byName = `To select it anyway, add the job's exact name, ${namespace}/${jobId}, to --rebalance.`;
  return {
    unmatched: "The job is not selected by --rebalance.",
    excepted: "The job is excluded by --rebalance-except.",
    "ibrl-job": "--rebalance never selects IBRL's own jobs or spawned workloads.",
    "policy-target": "--rebalance skips the group, because its service is the target of a policy.",
    "static-port": `--rebalance skips the group, because it has a static port, which callers may reach at a fixed address. ${byName}`,
    "no-check": `--rebalance skips the group, because it has no health check. A group without a service needs none if you add the job's exact name, ${namespace}/${jobId}, to --rebalance.`,
  }[verdict];
}
