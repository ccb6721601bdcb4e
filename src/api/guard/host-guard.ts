/**
 * Protects against DNS rebinding, in which a web page makes its own host name resolve to 127.0.0.1 and then reads this
 * server as its own origin. The page cannot choose the Host header, so the server accepts only names that an attacker
 * cannot own.
 */
import { isIP } from "node:net";
import { isLoopback } from "../../runtime/loopback.js";

/**
 * Returns true if the Host header `host` is an IP address, localhost, or one of this host's `names` (without ports). An
 * IP address is always safe, because a page has it as its origin only if it was loaded from that address.
 */
export function isOwnHost(host: string | undefined, names: readonly string[]): boolean {
  const hostname = parseHostHeader(host);
  if (hostname === undefined) return false;
  return (
    isIP(hostname) > 0 ||
    isLoopback(hostname) ||
    names.some((name) => normalizeHostName(name) === normalizeHostName(hostname))
  );
}

/** Returns the Host header's name without port and brackets, or undefined if it is not `host [":" port]` (RFC 9110). */
export function parseHostHeader(header: string | undefined): string | undefined {
  const match = /^(?:\[([0-9a-f:.]+)\]|([a-z0-9._-]+))(?::\d{1,5})?$/i.exec(header ?? "");
  return match?.[1] ?? match?.[2];
}

/**
 * Returns this host's names that an attacker's web site cannot have: its host name, and the names of its node and of
 * the sidecar's service in Consul DNS. `domain` is Consul's DNS domain.
 */
export function ownDnsNames(
  { hostname, node, datacenter }: { hostname: string; node: string; datacenter: string },
  service: string,
  domain: string,
): string[] {
  const inConsul = [`${node}.node`, `${service}.service`].flatMap((name) => [name, `${name}.${datacenter}`]);
  return [hostname, ...inConsul.map((name) => `${name}.${domain}`)];
}

function normalizeHostName(host: string): string {
  return host.toLowerCase().replace(/\.$/, "");
}

/**
 * Returns true if the Origin header has the same host and port as the Host header, so the page came from this server.
 */
export function isOwnOrigin(origin: string, host: string | undefined): boolean {
  const { host: originHost = "" } = URL.canParse(origin) ? new URL(origin) : {};
  return originHost !== "" && originHost === host?.toLowerCase();
}
