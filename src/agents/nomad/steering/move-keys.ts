/** Reads the `meta` keys with which a job permits and restricts moves. */
import { stringMap } from "../decode.js";
import * as json from "../../../base/json/json-fields.js";
import type { Doubt } from "./stateless.js";

/**
 * A job sets this key in its `meta` to "true" to leave the nodes that IBRL has made ineligible, or to "false" to stay
 * although it is rebalanced.
 */
export const LEAVE_BAD_HOSTS_META_KEY = "ibrl_leave_bad_hosts";
/** A job sets this key in its `meta` to "true" to have its allocations moved to nodes with a better rank. */
export const FOLLOW_META_KEY = "ibrl_follow_ranks";
/** A job sets this key in its `meta` to "true" to have its allocations spread out again as its own blocks ask. */
export const REBALANCE_META_KEY = "ibrl_rebalance";
/** With this value of either key, the leader only records what it would move. */
export const DRY_RUN = "dry-run";
/** This key says whether a healthy allocation may be stopped for a node in another Nomad datacenter. */
export const CROSS_DATACENTERS_META_KEY = "ibrl_cross_datacenters";
/** With this key, a job or a group moves although data stays behind on the old node. */
export const LEAVE_DATA_META_KEY = "ibrl_leave_data";
/** With this key, a group says how many of its allocations must stay healthy while it follows the ranks. */
export const MIN_HEALTHY_META_KEY = "ibrl_min_healthy";
/** With this key, a job or a group accepts that its templates restart it when another group moves. */
export const MAY_RESTART_META_KEY = "ibrl_may_restart";

export type MoveMode = "true" | typeof DRY_RUN;

/** What the owner's selection (selection.ts) says about a job or a group, whatever their own keys say. */
export type SelectionVerdict =
  | "selected"
  | "unmatched" // No entry of --rebalance matches the job.
  | "excepted" // An entry of --rebalance-except does.
  | "ibrl-job" // The job is one of the install's, or a spawned workload.
  | "policy-target" // A service of the group is a policy's target.
  | Doubt; // Only a namespace or a wildcard matches the job, and the group does not look like a stateless web service.

/** Nomad's filter for the jobs that might follow the ranks or be rebalanced. */
export const HAS_MOVE_MODE = `"${FOLLOW_META_KEY}" in Meta or "${REBALANCE_META_KEY}" in Meta`;

const meta = json.property("Meta", stringMap);

/**
 * Reads the keys for a group, or without one for the job as a whole. Nomad's list of jobs shows only a job's own `meta`,
 * so the job must opt in, or be selected. A group opts out again with any other value than "true". A dry run of
 * either the job or the group wins over "true".
 */
export function readMoveKeys(
  job: json.JsonObject,
  group: json.JsonObject = {},
  selection: SelectionVerdict = "unmatched",
) {
  const ofJob = meta.read(job);
  const ofGroup = meta.read(group);
  const isTrue = (key: string) => (ofGroup.get(key) ?? ofJob.get(key)) === "true";
  const hasOptedIn = (key: string) => ofJob.get(key) === "true" && isTrue(key);
  const followMode = modeOf(ofJob.get(FOLLOW_META_KEY), ofGroup.get(FOLLOW_META_KEY));
  // The selection only stands in for absent keys, so a job that has turned following off is not rebalanced either.
  const selectedMode = selection === "selected" ? "true" : undefined;
  const impliedMode = modeOf(ofJob.get(FOLLOW_META_KEY) ?? selectedMode, ofGroup.get(FOLLOW_META_KEY));
  const rebalanceMode = modeOf(ofJob.get(REBALANCE_META_KEY) ?? impliedMode, ofGroup.get(REBALANCE_META_KEY));
  const crossing = [ofJob, ofGroup].flatMap((level) => level.get(CROSS_DATACENTERS_META_KEY) ?? []);
  return {
    followsRanks: followMode === "true",
    /** True if moves for a rank are only recorded. `followsRanks` is then false. */
    isDryRun: followMode === DRY_RUN,
    selection,
    /** Without the key, the mode is that of following, and without either key that of the selection. */
    rebalanceMode: selection === "excepted" ? undefined : rebalanceMode,
    hasRebalanceKey: ofJob.has(REBALANCE_META_KEY) || ofGroup.has(REBALANCE_META_KEY),
    /** Undefined if the job has no such key, and the group does not opt out. */
    leavesBadHosts:
      ofJob.has(LEAVE_BAD_HOSTS_META_KEY) || (ofGroup.get(LEAVE_BAD_HOSTS_META_KEY) ?? "true") !== "true"
        ? hasOptedIn(LEAVE_BAD_HOSTS_META_KEY)
        : undefined,
    /** True if the group may cross datacenters even for a policy without a target. */
    crossesDatacenters: hasOptedIn(CROSS_DATACENTERS_META_KEY),
    /** True if it may cross them only to leave a faulty node. */
    keepsDatacenter: crossing.some((value) => value !== "true"),
    mayLeaveData: isTrue(LEAVE_DATA_META_KEY),
    mayRestart: isTrue(MAY_RESTART_META_KEY),
    /** A job's meta does not count, so that one line cannot let each of its groups go down. */
    minHealthy: ofGroup.get(MIN_HEALTHY_META_KEY),
  };
}

function modeOf(ofJob: string | undefined, ofGroup = "true"): MoveMode | undefined {
  const modes = [ofJob, ofGroup];
  if (!modes.every((mode) => mode === "true" || mode === DRY_RUN)) return undefined;
  return modes.includes(DRY_RUN) ? DRY_RUN : "true";
}

/** Returns true if the job or the group follows the ranks or is rebalanced, if only in a dry run. */
export function hasMoveMode(
  keys: Pick<ReturnType<typeof readMoveKeys>, "followsRanks" | "isDryRun" | "rebalanceMode">,
) {
  return keys.followsRanks || keys.isDryRun || keys.rebalanceMode !== undefined;
}
