/** Tells this host from others, and warns of a token that would travel to another host unencrypted. */
import { hostname, networkInterfaces } from "node:os";
import { addressFromEnv, type Environment } from "../../agents/settings.js";
import { isLoopback } from "../../runtime/loopback.js";
import { printWarning } from "../terminal/wrap.js";

export const DEFAULT_SIDECAR_ADDRESS = "127.0.0.1:8000";

/** Returns false for this host's own name and addresses. It resolves no name. `host` must have no brackets. */
export function isOtherHost(host: string): boolean {
  if (isLoopback(host)) return false;
  return !["0.0.0.0", "::", hostname().toLowerCase(), ...ownAddresses()].includes(host.toLowerCase());
}

/** Returns the host that the variable names, which is this one if it is not set. Returns undefined if it is invalid. */
export function agentHostOf(env: Environment, variable: "CONSUL_HTTP_ADDR" | "NOMAD_ADDR"): string | undefined {
  try {
    return addressFromEnv(env, variable, "127.0.0.1").host;
  } catch {
    // An invalid variable must not stop a command that reads from a sidecar.
    return undefined;
  }
}

/** Guesses from CONSUL_HTTP_ADDR alone, which is enough to choose an error's advice. findHostRole() asks Consul. */
export function isWorkstation(env: Environment = process.env): boolean {
  const host = agentHostOf(env, "CONSUL_HTTP_ADDR");
  return host !== undefined && isOtherHost(host);
}

/** Call this for a connection without TLS. `token` names the token, and must not be its value. */
export function warnIfTokenLeavesHost(token: string, host: string, advice: string): void {
  if (isOtherHost(host)) printWarning(`${token} is sent to ${host} unencrypted. ${advice}`);
}

function ownAddresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address));
  } catch {
    // A sandbox can forbid the netlink socket that lists the interfaces.
    return [];
  }
}
