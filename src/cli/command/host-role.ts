/** Tells a node of the cluster from a workstation, by where the Consul agent at CONSUL_HTTP_ADDR runs. */
import { lookup } from "node:dns/promises";
import { existsSync, readFileSync } from "node:fs";
import type { AgentError } from "../../agents/agent-error.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import type { Environment } from "../../agents/settings.js";
import { staysOnThisHost } from "../../sidecar/self/agent-faults/addresses.js";
import { agentHostOf, isOtherHost } from "./other-host.js";

const AGENT_TIMEOUT_MS = 2_000;
const GOSSIP_PORT = 8_301;
const MAX_SYSTEM_UID = 999;
/** Matches 127.0.0.0/8 and ::1 as the kernel prints them, in little-endian words. */
const LOOPBACK_SOCKET = /^([\dA-F]{6}7F|0{24}01000000):/;

/**
 * A `workstation` has its Consul on another host, also behind a tunnel. A `nomad-workstation` has no Consul, and its
 * Nomad on another host. An `unknown` host can be a node whose agent is down, or a workstation whose tunnel is.
 */
export type HostRole = "node" | "workstation" | "nomad-workstation" | "unknown";

/** Never rejects. `readSockets` returns Linux's tables of UDP sockets. */
export async function findHostRole(env: Environment, readSockets = readUdpSockets): Promise<HostRole> {
  // The usual node needs no call to Consul, which costs a tenth of a short command. The local cluster gossips on loopback.
  if (!env["CONSUL_HTTP_ADDR"] && gossipSockets(readSockets()).some((one) => one.isTrusted && !one.isLoopback))
    return "node";
  if (await resolvesToOtherHost(agentHostOf(env, "CONSUL_HTTP_ADDR"))) return "workstation";
  try {
    return (await runsHere(await readAgent(env))) ? "node" : "workstation";
  } catch (error) {
    // A node's user often has only a Nomad token, so that Consul refuses to describe its agent.
    const sockets = gossipSockets(readSockets());
    if (sockets.some(({ isTrusted }) => isTrusted)) return "node";
    const { code, fields } = error as Partial<AgentError>;
    // An agent has responded, but none runs here.
    if (code === "permission" && sockets.length === 0) return "workstation";
    const lacksConsul = ["ECONNREFUSED", "ENOENT"].includes(fields?.errno ?? "");
    return lacksConsul && (await resolvesToOtherHost(agentHostOf(env, "NOMAD_ADDR"))) ? "nomad-workstation" : "unknown";
  }
}

/** No tunnel opens Consul's gossip port. Another user could, so only a system account and the caller are trusted. */
function gossipSockets(table: string): { isTrusted: boolean; isLoopback: boolean }[] {
  return table.split("\n").flatMap((line) => {
    const { 1: local = "", 7: uid } = line.trim().split(/\s+/);
    if (Number.parseInt(local.slice(-4), 16) !== GOSSIP_PORT) return [];
    const isTrusted = Number(uid) <= MAX_SYSTEM_UID || Number(uid) === process.getuid?.();
    return { isTrusted, isLoopback: LOOPBACK_SOCKET.test(local) };
  });
}

function readUdpSockets(): string {
  try {
    return ["udp", "udp6"]
      .map((name) => `/proc/net/${name}`)
      .filter(existsSync)
      .map((path) => readFileSync(path, "utf8"))
      .join("");
  } catch {
    return "";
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
