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
import type { MoveMode } from "../../../agents/nomad/steering/move-keys.js";
import { flag, type RecordOf } from "../../../base/fields.js";
import { parseObject } from "../../../base/json/read-json.js";
import type { RenderedBlocks } from "../planner/jobs/rendered-blocks.js";
import type { Rank } from "../ranks/rank.js";
import type { Balance } from "./row/row.js";

/** No policy can have this name. */
export const RANKED_JOB_DOCUMENT = "nomad/job";

export type ClientRank = RecordOf<typeof clientFields>;
const clientFields = {
  id: text,
  name: optional(string),
  pool: string,
  datacenter: string,
  isSchedulable: flag,
  rank: checked<Rank>("a rank", Number.isInteger),
  isBorrowed: optional(boolean),
  /** True if the client shows the side `far`. */
  isFar: optional(boolean),
};

const requirementFields = {
  name: text,
  constraint: optional(object({ attribute: string, operator: string, value: string })),
  /** The clients that do not meet the requirement. Absent if it cannot be judged. */
  excludedIds: optional(array(text)),
};

const unevenEnd = object({ clientId: text, value: optional(string), count });
const rebalancingFields = {
  /** Absent if the group is not rebalanced. */
  mode: optional(checked<MoveMode>("a mode", (mode) => typeof mode === "string")),
  /** True if the job or the group sets ibrl_rebalance, to any value. */
  hasKey: flag,
  /** True if a key or an exception keeps the group from being rebalanced. */
  isTurnedOff: flag,
  /** True if the group leaves the nodes that IBRL has made ineligible. */
  leavesIneligible: optional(boolean),
  /** Why the selection skips the group, although it covers the job. */
  skipped: optional(object({ code: text, text })),
  /** Why a selection of its namespace would skip the group. */
  doubt: optional(object({ code: text, text })),
  /** What keeps the group from being rebalanced, whether or not it has opted in. */
  obstacle: optional(string),
  obstacleCode: optional(text),
  /** A move that would even the group out (planner/rebalance/unevenness.ts). */
  uneven: optional(object({ goal: optional(text), attribute: optional(string), from: unevenEnd, to: unevenEnd })),
};

export type RankedGroup = RecordOf<typeof groupFields>;
const groupFields = {
  name: text,
  policies: array(text),
  /** Absent if the group's running allocations follow the ranks. */
  reasonNotToFollow: optional(string),
  /** The code of that reason. */
  obstacleCode: optional(text),
  places: array(object({ name: string, count })),
  /** Absent unless the group is a running service with a count above one. */
  balance: optional(checked<Balance>("a balance", (code) => typeof code === "string")),
  /** The attribute of the spread that is not met. */
  unmetSpread: optional(string),
  keyWarnings: array(object({ summary: text, text })),
  ownRules: arrayOrEmpty(text),
  requirements: arrayOrEmpty(object(requirementFields)),
  /** Present while a deployment of the group is not promoted. */
  canaries: optional(object({ ids: array(text), wanted: count, isAutoPromoted: flag })),
  /** A client without a zone has the name of its Nomad datacenter there. */
  copies: array(object({ id: text, clientId: text, clientName: string, zone: string })),
  /** Only a running service has a count. */
  count: optional(count),
  problems: arrayOrEmpty(text),
  hasUnreadChecks: flag,
  canCancelRanks: flag,
  warnings: array(text),
  /** Present if the group's callers could not do without one of its allocations. */
  callerWarning: optional(string),
  hasOptedIn: flag,
  crossesDatacenters: flag,
  keepsDatacenter: flag,
  usesNomadRegistry: flag,
  hasSideSpread: flag,
  uncheckedServices: array(string),
  /** Present if the group's moves for a rank are only recorded. */
  isDryRun: optional(boolean),
  /** Absent if no affinity names a rank. */
  blocks: optional(checked<RenderedBlocks>("a name", (name) => typeof name === "string")),
  /** True if an active deployment covers the group. */
  isDeploying: flag,
  rebalancing: object(rebalancingFields),
};

export type RankedJob = RecordOf<typeof jobFields>;
const jobFields = {
  namespace: text,
  jobId: text,
  isParent: flag,
  datacenters: array(string),
  pool: string,
  crossesDatacenters: flag,
  groups: array(object(groupFields)),
  rankings: array(object({ policy: text, clients: array(object(clientFields)) })),
};

/** Throws RecordError if the value is not the JSON of a RankedJob. */
export function parseRankedJob(value: Uint8Array): RankedJob {
  return object(jobFields).read(parseObject(value));
}
