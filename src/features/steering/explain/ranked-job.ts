/**
 * Declares what job-reader.ts finds out about a user's job. A sidecar serves it as JSON, and with --consul the command
 * reads it itself. Nothing in it is signed.
 */
import {
  array,
  arrayOrEmpty,
  boolean,
  checked,
  count,
  object,
  optional,
  string,
  text,
} from "../../../base/json/json-fields.js";
import { flag, type RecordOf } from "../../../base/fields.js";
import { parseObject } from "../../../base/json/read-json.js";
import type { RenderedBlocks } from "../follow/sides.js";
import type { Rank } from "../ranks/rank.js";

/** No policy can have this name. That matters because a sidecar of release 0.5 responds with its policies. */
export const RANKED_JOB_DOCUMENT = "nomad/job";

export type ClientRank = RecordOf<typeof clientFields>;
const clientFields = {
  id: text,
  name: optional(string),
  pool: string,
  datacenter: string,
  isSchedulable: flag,
  rank: checked<Rank>("a rank", Number.isInteger),
  /** A sidecar of release 0.10 omits this field. */
  isBorrowed: optional(boolean),
  /** True if the client shows the side `far`. A sidecar of release 0.11 omits this field. */
  isFar: optional(boolean),
};

const requirementFields = {
  name: text,
  constraint: optional(object({ attribute: string, operator: string, value: string })),
  /** The clients that do not meet the requirement. Absent if it cannot be judged. */
  excludedIds: optional(array(text)),
};

export type RankedGroup = RecordOf<typeof groupFields>;
const groupFields = {
  name: text,
  policies: array(text),
  /** Absent if the group's running allocations follow the ranks. */
  reasonNotToFollow: optional(string),
  ownRules: arrayOrEmpty(text),
  requirements: arrayOrEmpty(object(requirementFields)),
  /** Present while a deployment of the group is not promoted. */
  canaries: optional(object({ ids: array(text), wanted: count, isAutoPromoted: flag })),
  copies: array(object({ id: text, clientId: text })),
  /** A sidecar of release 0.8 omits this field and the following ones. Only a running service has a count. */
  count: optional(count),
  problems: arrayOrEmpty(text),
  hasUnreadChecks: flag,
  canCancelRanks: flag,
  /** A sidecar of release 0.9 omits the warnings, and the job's `hasOptedIn` and `isDeploying`. */
  warnings: optional(array(text)),
  /** Present if the group's callers could not do without one of its allocations. */
  callerWarning: optional(string),
  /** A sidecar of release 0.10 omits the following fields. The job's `hasOptedIn` and `crossesDatacenters` then apply. */
  hasOptedIn: optional(boolean),
  crossesDatacenters: optional(boolean),
  usesNomadRegistry: optional(boolean),
  /** A sidecar of release 0.11 omits the following fields. */
  hasSideSpread: optional(boolean),
  uncheckedServices: optional(array(string)),
  /** Present if the group's moves for a rank are only recorded. */
  isDryRun: optional(boolean),
  /** Absent if no affinity names a rank, or if a sidecar of release 0.12 read the job. */
  blocks: optional(checked<RenderedBlocks>("a name", (name) => typeof name === "string")),
  /** True if the job has constraints that `requirements` leaves out, as in the web UI. */
  hasUnreadConstraints: optional(boolean),
  /** True if an active deployment covers the group. If a sidecar of release 0.13 read the job, the job's field applies. */
  isDeploying: optional(boolean),
};

export type RankedJob = RecordOf<typeof jobFields>;
const jobFields = {
  namespace: text,
  jobId: text,
  isParent: flag,
  /** A sidecar of release 0.6 omits the datacenters. */
  datacenters: optional(array(string)),
  /** A sidecar of release 0.7 omits the pool, and each group's requirements and canaries. */
  pool: optional(string),
  crossesDatacenters: flag,
  hasOptedIn: optional(boolean),
  isDeploying: optional(boolean),
  groups: array(object(groupFields)),
  rankings: array(object({ policy: text, clients: array(object(clientFields)) })),
};

/** Throws RecordError if the value is not the JSON of a RankedJob. */
export function parseRankedJob(value: Uint8Array): RankedJob {
  return object(jobFields).read(parseObject(value));
}
