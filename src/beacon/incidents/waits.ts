/**
 * Lists every reason for which a message can wait, in the order in which a fault meets them. Each step names the file
 * that applies it. docs/reference/notifications.md sums them up for operators.
 *
 * 1. The diagnosis names the fault only after an end of a link has confirmed it (diagnosis/detect/fault-log.ts), and
 *    blames a node only with enough witnesses (diagnosis/faulty-nodes.ts).
 */

// 2. A sidecar must be the writer (lease.ts), and two of its rounds in a row must agree (tracker.ts).

/** A lease that has not changed for this long is free. The time is just under three ticks, at which it is read. */
export const LEASE_TTL_MS = 14_000;
export const ROUND_INTERVAL_MS = 5_000;

// 3. The fault of a link waits for a finding on its node, and the outage of a node that has reached no peers yet waits
//    for a finding on its group (locating.ts, observer.ts, tracker.ts). A missing Consul agent waits for its restart.
//    What a lossy boundary can cause waits for a finding on that boundary, or for its end (side-effects.ts).

/** The wait grows with the signs on the node's other links. After `short`, the message still comes within 30 s. */
export const LINK_WAIT_MS = { short: 17_000, scan: 60_000, long: 90_000, check: 150_000, max: 300_000 };
/** The diagnosis needs up to this long to move a fault from its first links to their node, or back. */
export const LOCATING_MS = 120_000;
/** Sidecars that start in a closed group need up to this long to show it (diagnosis/causes/closed-group.ts). */
export const CLOSED_GROUP_WAIT_MS = 150_000;
/** The time for a planned restart of the Consul agent on a node that still replies (notify/agent-restarts.ts). */
export const AGENT_RESTART_WAIT_MS = 60_000;
/** The time for the restart of a sidecar that has stopped publishing (notify/unannounced-restarts.ts). */
export const UNANNOUNCED_RESTART_WAIT_MS = 75_000;

// 4. A fault that no writer saw waits for its signed history (tracker.ts).

/** The signed history of a fault is final after this time, when all its links have recovered. */
export const HISTORY_FINAL_AFTER_MS = 60_000;

// 5. A degraded or silenced fault waits until it is neither, and one that comes and goes until it rests (outbox.ts).
//    A degraded fault of the workloads' ports waits only until a workload uses them.

export const QUIET_TIME_MS = 30 * 60_000;
/**
 * The end of a fault also waits for its node's stopped sidecar to return, and to measure again. To a new writer, every
 * sidecar has just started (restarts.ts).
 */
export const RESTART_WAIT_MS = { stopped: 600_000, started: 60_000 };

// 6. A message is stored with its incident before it is sent (writer.ts).

/** In a storm, the remaining writes wait for the next round. */
export const MAX_WRITES_PER_ROUND = 25;

// 7. Unresponsive nodes wait for each other, because Consul notices them one by one (notify/notifier.ts).

/** One node waits for one more round, and several wait until no other has followed for `several`. */
export const GROUP_WAIT_MS = { one: 6_000, several: 20_000, max: 90_000 };

// 8. Messages are paced, and the receiver must accept them (notify/).

/** Slack accepts one message a second. */
export const SEND_INTERVAL_MS = 1_000;
/** After a burst of this many messages, one message or summary is sent in each interval. */
export const MESSAGE_BURST = 10;
export const STORM_INTERVAL_MS = 30_000;
export const RETRY_BACKOFF = { initialMs: 2_000, maxMs: 30_000 };
/** A receiver's Retry-After is obeyed up to this time. */
export const MAX_RETRY_AFTER_MS = 600_000;
/** A sender whose attempts have failed for this long lets another sidecar take over. */
export const HAND_OVER_AFTER_MS = 45_000;
