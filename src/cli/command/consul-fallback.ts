/**
 * Decides whether a command reads from Consul without --consul, as on an operator's laptop. On a node of the cluster,
 * Consul's agent is local, so a sidecar that is down there stays an error.
 */
import { once } from "node:events";
import { connect } from "node:net";
import type { AgentSelf } from "../../agents/consul/api.js";
import { parseHostAndPort } from "../../base/node/setting-text.js";
import type { Environment } from "../../agents/settings.js";
import { consulHostOf, isOtherHost } from "./other-host.js";
import { printNote } from "../terminal/wrap.js";

const CONNECT_TIMEOUT_MS = 3_000;

type AgentIdentity = Pick<AgentSelf, "address" | "nodeName">;

/**
 * Resolves with true if the sidecar's port refuses connections and Consul is on another host, also behind a tunnel. With
 * `acceptsLocalAgent`, Consul can be anywhere. If Consul's address is local, a line on stderr reports the fallback.
 */
export async function fallsBackToConsul(
  sidecarAddress: string,
  env: Environment,
  { acceptsLocalAgent = false, readAgent = readOwnAgent } = {},
): Promise<boolean> {
  const consulHost = consulHostOf(env);
  if (consulHost === undefined || !(await isRefused(sidecarAddress))) return false;
  if (isOtherHost(consulHost)) return true;
  if (!acceptsLocalAgent && !isElsewhere(await readAgent(env))) return false;
  printNote(`No sidecar runs at ${sidecarAddress}. Reading from Consul at ${consulHost}, as with --consul.`);
  return true;
}

/** Behind NAT, an agent on this host advertises a foreign address too, so its name must also differ. */
function isElsewhere(agent: AgentIdentity | undefined): boolean {
  return agent !== undefined && isOtherHost(agent.address) && isOtherHost(agent.nodeName);
}

/** Resolves with undefined on any error, which leaves the command to report the missing sidecar. */
async function readOwnAgent(env: Environment): Promise<AgentIdentity | undefined> {
  const [{ connectConsul }, { consulSettingsFrom }] = await Promise.all([
    import("../../agents/consul/connect.js"),
    import("../../agents/consul/settings.js"),
  ]);
  try {
    const consul = connectConsul(consulSettingsFrom(env));
    return await consul.self({ signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) }).finally(() => consul.close());
  } catch {
    return undefined;
  }
}

async function isRefused(address: string): Promise<boolean> {
  const { host, port } = parseHostAndPort(address) ?? {};
  const socket = connect(Number(port), host);
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ECONNREFUSED";
  } finally {
    socket.destroy();
  }
}
