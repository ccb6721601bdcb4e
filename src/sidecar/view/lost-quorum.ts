/** Explains a failed read from Consul by the agent's gossip members, which it knows without a leader. */
import { type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import { lostQuorumWords } from "../../beacon/diagnosis/summary/quorum.js";
import { serversMissingFromQuorum } from "./missing-nodes.js";

/** With ACLs, an agent that has not cached the token waits for its servers. */
const TIMEOUT_MS = 2_000;

/** Returns an error with the same code that names the dead servers, or else `error` itself. */
export async function withDownServers(
  error: unknown,
  consul: Pick<ConsulApi, "self" | "members">,
  datacenter: string | undefined,
  signal: AbortSignal,
): Promise<unknown> {
  if (!(error instanceof ConsulError) || !["no-leader", "server", "timeout"].includes(error.code)) return error;
  const options = { signal, timeoutMs: TIMEOUT_MS };
  const servers = serversMissingFromQuorum(await consul.members(options).catch(() => []));
  if (servers.length === 0) return error;
  // Without a leader, an agent can take a minute to describe itself, so it is asked only if that is needed.
  const agent = datacenter === undefined ? undefined : await consul.self(options).catch(() => undefined);
  if (agent?.datacenter !== datacenter) return error;
  const { clause, cure } = lostQuorumWords(servers);
  const message = `Consul has no leader: ${clause}. ${cure}\n${error.message}`;
  return new ConsulError(error.code, error.operation, message, error.fields, { cause: error });
}
