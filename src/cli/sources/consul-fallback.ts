/**
 * Decides whether a command reads from Consul without --consul, as on an operator's laptop. On a node of the cluster,
 * Consul's agent is local, so a sidecar that is down there stays an error.
 */
import { once } from "node:events";
import { connect } from "node:net";
import { parseHostAndPort } from "../../agents/setting-text.js";
import { addressFromEnv, type Environment } from "../../agents/settings.js";
import { isOtherHost } from "../flags/other-host.js";

const CONNECT_TIMEOUT_MS = 3_000;

/**
 * Resolves with true, and says so on stderr, if the sidecar's port refuses connections and Consul is on another host.
 * With `acceptsLocalAgent`, Consul can be anywhere.
 */
export async function fallsBackToConsul(
  sidecarAddress: string,
  env: Environment,
  { acceptsLocalAgent = false } = {},
): Promise<boolean> {
  const consulHost = consulHostOf(env);
  if (consulHost === undefined || !(acceptsLocalAgent || isOtherHost(consulHost))) return false;
  if (!(await isRefused(sidecarAddress))) return false;
  process.stderr.write(
    `No sidecar runs at ${sidecarAddress}. Reading from Consul at ${consulHost}, as with --consul.\n`,
  );
  return true;
}

function consulHostOf(env: Environment): string | undefined {
  try {
    const { host, socketPath } = addressFromEnv(env, "CONSUL_HTTP_ADDR", "127.0.0.1:8500", false);
    return socketPath === null ? host : "localhost";
  } catch {
    // An invalid variable must not stop a command that reads from a sidecar.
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
