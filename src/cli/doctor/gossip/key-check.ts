/** Tells a member with another gossip key from one behind a firewall. Both leave pings unanswered. */
import type { Pinger } from "./pinger.js";

const LOST_PINGS_BEFORE_CHECK = 2;

/**
 * Wraps the pings of one member. If the first ones are lost, it tests the key once. A member with another key logs each
 * ping as an error, so it gets no more.
 */
export function withKeyCheck(ping: Pinger["ping"], hasOtherKey: () => Promise<boolean>): Pinger["ping"] {
  let lost = 0;
  let hasReplied = false;
  let isOtherKey = false;
  return async (...args) => {
    if (isOtherKey) return "unreadable";
    const result = await ping(...args);
    isOtherKey ||= result === "unreadable";
    if (result === "lost") lost += 1;
    else hasReplied = true;
    if (!hasReplied && lost === LOST_PINGS_BEFORE_CHECK) isOtherKey = await hasOtherKey();
    return isOtherKey ? "unreadable" : result;
  };
}
