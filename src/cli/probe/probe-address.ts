/** Parses the HOST[:PORT] argument of `probe` and resolves it to the IP address that the prober needs. */
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { parseHostAndPort, trimAndUnquote } from "../../base/node/setting-text.js";
import { CommandError } from "../command/command-error.js";

export interface ProbeAddress {
  /** Holds a host name or an IP address, without brackets. */
  host: string;
  port: number;
}

/** Parses `HOST[:PORT]`, `[IPv6]:PORT` or a bare IPv6 address with an optional zone. Returns undefined if invalid. */
export function parseProbeAddress(text: string, defaultPort: number): ProbeAddress | undefined {
  if (/^\d+$/.test(text)) return { host: text, port: defaultPort }; // A node name can consist of digits only.
  const at = { port: defaultPort, ...parseHostAndPort(trimAndUnquote(text)) };
  return at.host === undefined || at.port === 0 ? undefined : { host: at.host, port: at.port };
}

/**
 * Returns the first address that the system resolver gives. Rejects with CommandError: `wrong-family` for an IP address
 * of the other family, and `unresolvable` if the name has no address or no name server responds.
 */
export async function resolveProbeAddress(host: string, family?: 4 | 6): Promise<string> {
  const numeric = isIP(host);
  if (numeric !== 0) {
    if (family !== undefined && numeric !== family)
      throw new CommandError("wrong-family", `${host} is an IPv${numeric} address`);
    return host;
  }
  if (parseHostAndPort(host) === undefined)
    throw new CommandError("unresolvable", `${host} is neither a host name nor a whole address`);
  try {
    const { address } = await lookup(host, { family: family ?? 0 });
    return address;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const kind = family === undefined ? "address" : `IPv${family} address`;
    const why = code === "EAI_AGAIN" ? "no name server answers" : `the name has no ${kind}`;
    throw new CommandError("unresolvable", `cannot resolve ${host}: ${why} (${code ?? "unknown"})`);
  }
}
