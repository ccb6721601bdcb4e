/** Reads the `meta` keys with which a job permits and restricts moves. */
import { stringMap } from "../decode.js";
import * as json from "../../../base/json/json-fields.js";

/** A job sets this key in its `meta` to "true" to have its allocations moved off nodes with a bad network. */
export const LEAVE_BAD_HOSTS_META_KEY = "ibrl_leave_bad_hosts";
/** A job sets this key in its `meta` to "true" to have its allocations moved to nodes with a better rank. */
export const FOLLOW_META_KEY = "ibrl_follow_ranks";
/** With this value of that key, the leader only records what it would move. */
export const DRY_RUN = "dry-run";
/** With this key too, a healthy allocation is also stopped for a better node in another Nomad datacenter. */
export const CROSS_DATACENTERS_META_KEY = "ibrl_cross_datacenters";
/** With this key, a job or a group moves although data stays behind on the old node. */
export const LEAVE_DATA_META_KEY = "ibrl_leave_data";
/** With this key, a group says how many of its allocations must stay healthy while it follows the ranks. */
export const MIN_HEALTHY_META_KEY = "ibrl_min_healthy";
/** With this key, a job or a group accepts that its templates restart it when another group moves. */
export const MAY_RESTART_META_KEY = "ibrl_may_restart";

const meta = json.property("Meta", stringMap);

/**
 * Reads the keys for a group, or without one for the job as a whole. Nomad's list of jobs shows only a job's own `meta`,
 * so the job must opt in. A group opts out again with any other value than "true". A dry run of
 * either the job or the group wins over "true".
 */
export function readMoveKeys(job: json.JsonObject, group: json.JsonObject = {}) {
  const ofJob = meta.read(job);
  const ofGroup = meta.read(group);
  const isTrue = (key: string) => (ofGroup.get(key) ?? ofJob.get(key)) === "true";
  const hasOptedIn = (key: string) => ofJob.get(key) === "true" && isTrue(key);
  const modes = [ofJob.get(FOLLOW_META_KEY), ofGroup.get(FOLLOW_META_KEY) ?? "true"];
  return {
    followsRanks: hasOptedIn(FOLLOW_META_KEY),
    /** True if moves for a rank are only recorded. `followsRanks` is then false. */
    isDryRun: modes.includes(DRY_RUN) && modes.every((mode) => mode === DRY_RUN || mode === "true"),
    leavesBadHosts: hasOptedIn(LEAVE_BAD_HOSTS_META_KEY),
    crossesDatacenters: hasOptedIn(CROSS_DATACENTERS_META_KEY),
    mayLeaveData: isTrue(LEAVE_DATA_META_KEY),
    mayRestart: isTrue(MAY_RESTART_META_KEY),
    /** A job's meta does not count, so that one line cannot let each of its groups go down. */
    minHealthy: ofGroup.get(MIN_HEALTHY_META_KEY),
  };
}
