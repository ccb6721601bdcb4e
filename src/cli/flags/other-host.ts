/** Tells this host from others, and warns of a token that would travel to another host unencrypted. */
import { hostname, networkInterfaces } from "node:os";
import { isLoopback } from "../../runtime/loopback.js";

/** Returns false for this host's own name and addresses. It resolves no name. `host` must have no brackets. */
export function isOtherHost(host: string): boolean {
  if (isLoopback(host)) return false;
  return !["0.0.0.0", "::", hostname().toLowerCase(), ...ownAddresses()].includes(host.toLowerCase());
}

/** Call this for a connection without TLS. `token` names the token, and must not be its value. */
export function warnIfTokenLeavesHost(token: string, host: string, advice: string): void {
  if (isOtherHost(host)) process.stderr.write(`warning: ${token} is sent to ${host} unencrypted. ${advice}\n`);
}

function ownAddresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address));
  } catch {
    // A sandbox can forbid the netlink socket that lists the interfaces.
    return [];
  }
}
