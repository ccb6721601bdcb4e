/** Tells a node of the cluster from a workstation, by where the Consul agent at CONSUL_HTTP_ADDR runs. */
import { lookup } from "node:dns/promises";
import type { AgentError } from "../../agents/agent-error.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import type { Environment } from "../../agents/settings.js";
import { staysOnThisHost } from "../../sidecar/self/agent-faults/addresses.js";
import { agentHostOf, isOtherHost } from "./other-host.js";

const AGENT_TIMEOUT_MS = 2_000;

/**
 * A `workstation` has its Consul on another host, also behind a tunnel. A `nomad-workstation` has no Consul, and its
 * Nomad on another host. An `unknown` host can be a node whose agent is down, or a workstation whose tunnel is.
 */
export type HostRole = "node" | "workstation" | "nomad-workstation" | "unknown";

/** Never rejects. */
export async function findHostRole(env: Environment): Promise<HostRole> {
  if (await resolvesToOtherHost(agentHostOf(env, "CONSUL_HTTP_ADDR"))) return "workstation";
  try {
    return (await runsHere(await readAgent(env))) ? "node" : "workstation";
  } catch (error) {
    const { errno = "", permission = "" } = (error as Partial<AgentError>).fields ?? {};
    // An agent that refuses the token still gives its node name, which is the host's name by default.
    const [, nodeName] = /^agent:read on "(.+)"$/.exec(permission) ?? [];
    if (nodeName !== undefined && !isOtherHost(nodeName)) return "node";
    const lacksConsul = ["ECONNREFUSED", "ENOENT"].includes(errno);
    return lacksConsul && (await resolvesToOtherHost(agentHostOf(env, "NOMAD_ADDR"))) ? "nomad-workstation" : "unknown";
  }
}

async function resolvesToOtherHost(host: string | undefined): Promise<boolean> {
  if (host === undefined || !isOtherHost(host)) return false;
  const found = await lookup(host, { all: true }).catch(() => []);
  return !(await hasOwnAddress(found.map(({ address }) => address)));
}

/** Behind NAT, an agent on this host advertises a foreign address, so its name and its bind address count too. */
async function runsHere({ nodeName, address, bindAddress = address }: AgentSelf): Promise<boolean> {
  return !isOtherHost(nodeName) || hasOwnAddress([address, bindAddress]);
}

/** Node.js does not list an interface that has lost its link, but the kernel still routes that address to itself. */
async function hasOwnAddress(addresses: readonly string[]): Promise<boolean> {
  for (const address of addresses) if (!isOtherHost(address) || (await staysOnThisHost(address))) return true;
  return false;
}

async function readAgent(env: Environment): Promise<AgentSelf> {
  const [{ connectConsul }, { consulSettingsFrom }] = await Promise.all([
    import("../../agents/consul/connect.js"),
    import("../../agents/consul/settings.js"),
  ]);
  const consul = connectConsul(consulSettingsFrom(env));
  return consul.self({ timeoutMs: AGENT_TIMEOUT_MS }).finally(() => consul.close());
}
