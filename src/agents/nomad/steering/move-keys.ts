/** Declares the `meta` keys with which a job permits and restricts moves. */
import * as json from "../../../beacon/json/json-fields.js";

/** A job sets this key in its `meta` to "true" to have its allocations moved off nodes with a bad network. */
export const LEAVE_BAD_HOSTS_META_KEY = "ibrl_leave_bad_hosts";
/** A job sets this key in its `meta` to "true" to have its allocations moved to nodes with a better rank. */
export const FOLLOW_META_KEY = "ibrl_follow_ranks";
/** With this key too, a healthy allocation is also stopped for a better node in another Nomad datacenter. */
export const CROSS_DATACENTERS_META_KEY = "ibrl_cross_datacenters";
/** With this key, a job or a group follows the ranks although data stays behind on the old node. */
export const LEAVE_DATA_META_KEY = "ibrl_leave_data";
/** With this key, a group says how many of its allocations must stay healthy while it follows the ranks. */
export const MIN_HEALTHY_META_KEY = "ibrl_min_healthy";

export const optIn = (key: string) => json.property(`Meta.${key}`, json.equals("true"));
