/** Tells why the local Consul agent cannot serve the cluster's data, from the errors that it gives. */
import { type AgentSelf, ConsulError } from "../../../agents/consul/api.js";
import type { OwnAgentState } from "../../../beacon/diagnosis/causes/agent-causes.js";
import type { Clock } from "../../../runtime/clock.js";
import type { TcpResult } from "../tcp-test.js";

/**
 * `error` is that of a read from the servers. `agent` is undefined if the agent does not describe itself: with ACLs, it
 * denies a token about which it cannot ask a server.
 */
export function ownAgentStateOf(agent: AgentSelf | undefined, error: unknown): OwnAgentState | undefined {
  if (!(error instanceof ConsulError)) return undefined;
  const { code, message } = error;
  if (code === "server") return BROKEN_CALL.test(message) && !NO_CONNECTION.test(message) ? "calls-fail" : undefined;
  if (code !== "no-leader") return undefined;
  if (agent === undefined) return /no known consul servers/i.test(message) ? "no-servers" : undefined;
  if (agent.lanMembers === 1) return "not-joined";
  return agent.isServer ? "no-leader" : undefined;
}

/** An agent retries some broken calls until the caller gives up, and a call that waited for another has no reason. */
export function isInconclusive(error: unknown): boolean {
  return error instanceof ConsulError && (error.code === "timeout" || error.message.includes("lead thread"));
}

const BROKEN_CALL = /rpc error (?:making call|getting client)/;
const NO_CONNECTION = /dial |timeout|deadline|lead thread/;
/** A start, an election and a server's restart are over within this time. */
const MIN_DURATION_MS = 20_000;
/** A state outlasts inconclusive polls for this long. A silent server breaks a connection less often, every 40 s. */
const MAX_GAP_MS = { suspected: 30_000, confirmed: 60_000 };

export interface OwnAgentDeps {
  clock: Pick<Clock, "monoMs">;
  test: (endpoint: { address: string; port: number }) => Promise<TcpResult>;
}

export class OwnAgent {
  #seen: { state?: OwnAgentState | undefined; sinceMs: number; lastMs: number } = { sinceMs: 0, lastMs: 0 };
  #gossip: { address: string; port: number } | undefined;
  /** A server without a leader can take a minute to describe itself, so its last description counts. */
  #server: AgentSelf | undefined;
  #isHung = false;

  constructor(private readonly deps: OwnAgentDeps) {}

  /** Returns the state that the polls have shown for a while. */
  get state(): OwnAgentState | undefined {
    return this.#seen.lastMs - this.#seen.sinceMs >= MIN_DURATION_MS ? this.#seen.state : undefined;
  }

  /** Takes the results of a poll. */
  observe(agent: AgentSelf | undefined, error: unknown): void {
    if (agent?.gossipPort !== undefined)
      this.#gossip = { address: agent.bindAddress ?? agent.address, port: agent.gossipPort };
    if (agent !== undefined) this.#server = agent.isServer ? agent : undefined;
    const isTimeout = error instanceof ConsulError && error.code === "timeout";
    // An agent that only waits for its servers hangs too, but it still serves its gossip port.
    if (!isTimeout || agent !== undefined || this.#gossip === undefined) this.#isHung = false;
    else void this.deps.test(this.#gossip).then((result) => (this.#isHung = result === "hung"));
    const state = this.#isHung ? "frozen" : ownAgentStateOf(agent ?? this.#server, error);
    const nowMs = this.deps.clock.monoMs();
    const isRecent = nowMs - this.#seen.lastMs < MAX_GAP_MS[this.state === undefined ? "suspected" : "confirmed"];
    if (state === undefined && isInconclusive(error) && isRecent) return;
    this.#seen = { state, sinceMs: state === this.#seen.state ? this.#seen.sinceMs : nowMs, lastMs: nowMs };
  }
}
