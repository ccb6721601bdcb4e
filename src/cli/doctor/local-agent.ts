/** Asks the local Consul agent about itself and its members, and finds out why if it cannot answer. */
import {
  ConsulError,
  type AgentSelf,
  type ConsulApi,
  type ConsulDiagnostics,
  type Member,
} from "../../agents/consul/api.js";
import { OWN_AGENT_STATES, type OwnAgentState } from "../../beacon/diagnosis/causes/agent-causes.js";
import { systemClock as clock } from "../../runtime/clock.js";
import { isInconclusive, ownAgentStateOf } from "../../sidecar/self/agent-faults/own-agent.js";
import { CommandError } from "../command/command-error.js";

export type LocalAgent = Pick<ConsulApi, "self" | "members" | "serviceInstances" | "kvList"> &
  ConsulDiagnostics & { address: string };

/** Each attempt takes up to 10 s, and an agent gives a silent server up after 40 s. */
const SELF_ATTEMPTS = 6;
/** A state counts if this many checks show it. They outlast an election, unless the command has failed anyway. */
const STATE_CHECKS = { lasting: { count: 5, intervalMs: 5_000 }, quick: { count: 2, intervalMs: 0 } };
const MAX_INCONCLUSIVE_CHECKS = 20;
const STATE_TIMEOUT_MS = 1_000;

/** Rejects with ConsulError or CommandError. */
export async function readAgent(consul: LocalAgent, signal: AbortSignal): Promise<{ agent: AgentSelf; all: Member[] }> {
  try {
    return { agent: await readSelf(consul, signal), all: await consul.members({ signal }) };
  } catch (error) {
    if (signal.aborted)
      throw new CommandError(
        "aborted",
        `Nothing was tested: the Consul agent at ${consul.address} has not answered yet.`,
      );
    const state = await readAgentState(consul, undefined, signal, STATE_CHECKS.quick);
    if (state === undefined) throw error;
    const { text, cure } = OWN_AGENT_STATES[state];
    throw new CommandError(
      (error as ConsulError).code,
      `${text} It cannot check the token, so nothing was tested.\n${cure}`,
    );
  }
}

/** Never rejects. It returns undefined as soon as a server reports a leader. */
export async function readAgentState(
  consul: Pick<LocalAgent, "leaderAddress">,
  agent: AgentSelf | undefined,
  signal: AbortSignal,
  { count, intervalMs } = STATE_CHECKS.lasting,
): Promise<OwnAgentState | undefined> {
  let confirmations = 0;
  for (let check = 0; check < confirmations + MAX_INCONCLUSIVE_CHECKS; check += 1) {
    const error = await consul.leaderAddress({ signal, timeoutMs: STATE_TIMEOUT_MS }).then(
      (leader) => (leader ? undefined : new ConsulError("no-leader", "status.leader", "no leader")),
      (failure: unknown) => failure,
    );
    if (isInconclusive(error)) continue;
    confirmations += 1;
    const state = ownAgentStateOf(agent, error);
    if (state === undefined || state === "not-joined" || confirmations === count) return state;
    await clock.sleep(intervalMs, signal);
  }
  return undefined;
}

/**
 * With ACLs, the agent asks a server about the token. If the way to that server is blocked, the call hangs until the
 * agent gives the server up, and can then be denied once.
 */
async function readSelf(consul: LocalAgent, signal: AbortSignal): Promise<AgentSelf> {
  for (let attempt = 1; attempt <= SELF_ATTEMPTS; attempt += 1) {
    try {
      return await consul.self({ signal });
    } catch (error) {
      const { code } = error as ConsulError;
      if (code !== "timeout" && (code !== "permission" || attempt === 1)) throw error;
    }
  }
  // A server without a leader can take over a minute to describe itself, but says at once that it has none.
  if (!(await consul.leaderAddress({ signal, timeoutMs: STATE_TIMEOUT_MS }).catch(() => true)))
    throw new CommandError(
      "timeout",
      `The Consul agent at ${consul.address} sees no leader and hangs, so nothing was tested.\n` +
        "Run `hypercore doctor` on another node, and `consul operator raft list-peers` on the servers.",
    );
  throw new CommandError(
    "timeout",
    `The Consul agent at ${consul.address} hangs. Check this node's CPU, memory and disk. With ACLs, it may ` +
      "also be waiting for its servers: check the connection to their RPC port (TCP 8300 by default). " +
      "`hypercore doctor` on another node shows whether the agent responds at all.",
  );
}
