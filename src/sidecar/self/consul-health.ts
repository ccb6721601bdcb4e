/**
 * Tracks the health of three dependencies: the local Consul agent, the Consul servers behind it, and the catalog, which
 * the ACL token may not be allowed to read. Listings, /readyz, metrics and the log all take Consul's health from here.
 *
 * Each dependency needs the one before it. An outage is reported only for the first that fails, so it is logged once.
 */
import { AGENT_CAUSES, agentWords, OWN_AGENT_STATES } from "../../beacon/diagnosis/causes/agent-causes.js";
import { NO_WRITES_CURE } from "../../beacon/diagnosis/causes/node-causes.js";
import { unreachedServerAdvice } from "../../beacon/diagnosis/summary/servers.js";
import type { UnreachedServer } from "../../beacon/records/codecs/link-codec.js";
import type { OutageReason, DependencyOutage, DependencyName } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import { type ConnectionAdvice, connectionAdvice, withAdvice } from "../../agents/consul/advice.js";
import {
  type AgentSelf,
  type CallOptions,
  type ConsulApi,
  type ConsulDiagnostics,
  ConsulError,
} from "../../agents/consul/api.js";
import { type FailedJoin, ownAgentCure } from "./agent-faults/failed-join.js";
import type { OwnAgent } from "./agent-faults/own-agent.js";
import type { AgentWitness } from "./agent-faults/witness.js";
import type { OwnProblems } from "./own-problems.js";
import type { WriteHealth } from "./write-health.js";
import { HealthLog, type HealthLogger } from "../../runtime/telemetry/health-log.js";

/**
 * No service has this name, so a query for it is the cheapest way to learn whether a server knows a leader. It is an
 * ordinary read, so it also reveals a refused token.
 */
const LEADER_CHECK_SERVICE = "ibrl-is-there-a-leader";
/**
 * Consul serves the requests for the agent and for the leader from memory, but a busy machine can still take seconds.
 */
const POLL_TIMEOUT_MS = 4_000;
/** A request that is pending for this long is reported as an outage, even before it times out. */
const REQUEST_OVERDUE_MS = 1_500;
/** During an outage Consul is polled at this interval, so that its recovery is noticed quickly. */
const OUTAGE_POLL_INTERVAL_MS = 1_000;
/** A server whose last contact with the leader is older than this counts as having no leader. */
const MAX_LEADER_LAG_MS = 10_000;
/** An election is over within this time, and makes no node's records overdue. */
const ELECTION_MS = 10_000;
/** Every node has retried its writes within this time of the servers' return (runtime/limits/backoff.ts). */
const RETRY_WINDOW_MS = 30_000;

/**
 * ConsulHealth does not make these reads of Consul itself, but is told their results through `reportRead`. `list` is
 * the read of all nodes and their states.
 */
export type ReportedConsulRead = "catalog" | "pins" | "events" | "list";

/** The agent is `connecting` until the first poll ends, and `connected` if it responds at all, even with an error. */
export type AgentState = "connecting" | "connected" | "unreachable";

interface DependencyHealth {
  health: HealthLog;
  /** The dependency last responded at this time. The initial value is the start of this process. */
  lastSuccess: { monoMs: number; atMs: number };
  request: { state: "idle" } | { state: "pending"; sinceMs: number };
  /** The last request failed with this error. It is undefined after a success. */
  error: unknown;
}

export interface ConsulHealthDeps {
  consul: Pick<ConsulApi, "self" | "serviceInstances">;
  clock: Clock;
  logger: HealthLogger;
  measureIntervalMs: number;
  problems?: Pick<OwnProblems, "list">;
  /** Runs after each poll. `staleMs` is the age of the newest data from Consul's servers. */
  onPoll: (isUp: boolean, staleMs: number) => void;
  /** Gets the error of each failed request, and undefined for a successful read. */
  onError: (error: unknown) => void;
  /** Returns a server whose RPC port is closed to this node, if that explains the outage. */
  unreachedServer?: () => UnreachedServer | undefined;
  leaderAddress?: ConsulDiagnostics["leaderAddress"];
  failedJoin?: () => FailedJoin | undefined;
  ownAgent?: Pick<OwnAgent, "state" | "observe">;
  ownFault?: () => AgentWitness["ownFault"];
  writes?: Pick<WriteHealth, "isFailing" | "outage" | "reset" | "wroteAtMs">;
}

export class ConsulHealth {
  /** The agent had this bind address when it last described itself. */
  bindAddress: string | undefined;
  /** The agent's last description of itself, which is kept while that request only hangs, as it does without a leader. */
  lastAgent: AgentSelf | undefined;
  readonly #agent: DependencyHealth;
  readonly #servers: DependencyHealth;
  readonly #healthByRead: Record<ReportedConsulRead, DependencyHealth>;
  readonly #startedAtMs: number;
  #agentSelf: AgentSelf | undefined;
  #pendingPoll: Promise<void> | undefined;
  #polledAtMs = Number.NEGATIVE_INFINITY;
  #leaderLagMs = 0;
  /** The leader's last known address, while writes fail. */
  #leaderAddress: string | undefined;
  /** The agent last sent any response, even an error, at this monotonic time. */
  #agentRespondedAtMs = Number.NEGATIVE_INFINITY;
  /** At this monotonic time, a poll last found that the servers had been away for longer than an election. */
  #lackedServersAtMs = Number.NEGATIVE_INFINITY;
  /** At this monotonic time, a poll last found that writes fail. */
  #writesFailedAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: ConsulHealthDeps) {
    const { clock, logger } = deps;
    const track = (health: HealthLog): DependencyHealth => ({
      health,
      lastSuccess: { monoMs: clock.monoMs(), atMs: clock.nowMs() },
      request: { state: "idle" },
      error: undefined,
    });
    this.#startedAtMs = clock.monoMs();
    const read = (dependency: string): DependencyHealth => track(this.health(dependency));
    // The next two dependency names are data: `hypercore install` searches a task's log for them.
    this.#agent = track(new HealthLog({ dependency: "consul", logger, clock, advice: connectionAdviceForError }));
    this.#servers = track(
      new HealthLog({ dependency: "consul leader", logger, clock, advice: connectionAdviceForError }),
    );
    this.#healthByRead = {
      catalog: read("consul catalog"),
      pins: read("consul pins"),
      events: read("consul events"),
      list: read("consul listing"),
    };
  }

  /**
   * Creates a HealthLog, which logs when a dependency fails and when it recovers. This one omits errors that a Consul
   * outage caused, because the outage is logged separately.
   */
  readonly health = (dependency: string): HealthLog => {
    const { logger, clock } = this.deps;
    return new HealthLog({ dependency, logger, clock, isLoggedElsewhere: (error) => this.#isCausedByOutage(error) });
  };

  get state(): AgentState {
    if (this.#agent.health.state === "unknown") return "connecting";
    return this.#currentOutage("consul-agent", this.#agent)?.reason === "no-answer" ? "unreachable" : "connected";
  }

  /** Returns the agent's description of itself, or undefined if the last poll found that it gives none. */
  get agent(): AgentSelf | undefined {
    return this.#agentSelf;
  }

  /** Returns the domain under which Consul serves DNS names. */
  get dnsDomain(): string {
    return this.#agentSelf?.dnsDomain ?? "consul";
  }

  /** Returns true if the agent responds but does not let the token read /v1/agent/self. */
  get refused(): boolean {
    return this.#agent.health.state === "refused";
  }

  /** Returns this node's own problems and the current Consul outages, root cause first. It is empty if all is well. */
  outages(): DependencyOutage[] {
    const server = this.deps.unreachedServer?.();
    const explain = (outage: DependencyOutage): DependencyOutage => {
      if (server === undefined || outage.reason === "refused") return outage;
      const detail = withAdvice(outage.detail ?? "", unreachedServerAdvice("Consul", server));
      // An agent without its servers hangs and responds by turns, which must not restart the outage's time.
      const sinceMs = Math.min(outage.sinceMs, server.sinceMs);
      return { ...outage, detail, sinceMs, forMs: outage.forMs + Math.round(outage.sinceMs - sinceMs) };
    };
    const ofReads = this.#withAgentState(this.#consulOutages()).map(explain);
    return [...(this.deps.problems?.list() ?? []), ...this.#withOwnCause(this.#withWriteOutage(ofReads))];
  }

  /** A cause in the agent's own warnings, such as a full disk, replaces the general advice on an outage. */
  #withOwnCause(outages: DependencyOutage[]): DependencyOutage[] {
    const [first, ...others] = outages;
    const fault = this.deps.ownFault?.();
    if (first === undefined || first.reason === "refused" || fault === undefined) return outages;
    // A cause that explains no other fault, such as gossip without UDP, can coincide with any outage.
    if (AGENT_CAUSES[fault.cause].explains.length === 0) return outages;
    const { text, cure } = agentWords({ ...fault, witness: fault.node });
    return [{ ...first, detail: withAdvice(text, cure) }, ...others];
  }

  /** Hanging writes can hold up single reads too, and the outage must not change its name with each of them. */
  #withWriteOutage(ofReads: DependencyOutage[]): DependencyOutage[] {
    const outage = this.deps.writes?.outage;
    if (outage === undefined) return ofReads;
    const detail = withAdvice("Consul has a leader, but this sidecar's writes fail", NO_WRITES_CURE);
    const leader = this.#leaderAddress;
    return [
      { source: "consul-servers", reason: "no-writes", detail, ...outage, ...(leader && { leader }) },
      ...ofReads,
    ];
  }

  /** Returns the Unix time at which Consul last accepted a write of this sidecar. */
  get wroteAtMs(): number | undefined {
    return this.deps.writes?.wroteAtMs;
  }

  /** Returns true if this sidecar has reached the servers since that Unix time, apart from elections. */
  hasHadServersSince(atMs: number): boolean {
    const { clock } = this.deps;
    return clock.nowMs() - atMs < clock.monoMs() - Math.max(this.#startedAtMs, this.#lackedServersAtMs);
  }

  /** The agent's state explains all outages, also a refusal of the token, which it cannot check without a server. */
  #withAgentState(outages: DependencyOutage[]): DependencyOutage[] {
    const [first] = outages;
    const state = this.deps.ownAgent?.state;
    if (first === undefined || state === undefined) return outages;
    const [{ text }, cure] = [OWN_AGENT_STATES[state], ownAgentCure(state, this.deps.failedJoin?.())];
    const { atMs: sinceMs, monoMs } = this.#servers.lastSuccess;
    return [
      { ...first, detail: withAdvice(text, cure), sinceMs, forMs: Math.round(this.deps.clock.monoMs() - monoMs) },
    ];
  }

  /**
   * Returns since when the servers have not responded, in Unix milliseconds. It is undefined if the agent is down. An
   * agent that only hangs counts, because it can do so for lack of its servers.
   */
  get serversLostSinceMs(): number | undefined {
    if (connectionAdviceForError(this.#agent.error) !== undefined) return undefined;
    const isLost = [this.#agent, this.#servers].some(({ error }) => error !== undefined && !isPermanentError(error));
    return isLost ? this.#servers.lastSuccess.atMs : undefined;
  }

  /**
   * Returns true during a long outage of the servers or while writes fail, and until the other nodes have had the time
   * to write again.
   */
  get hasLackedServers(): boolean {
    return this.deps.clock.monoMs() - Math.max(this.#lackedServersAtMs, this.#writesFailedAtMs) < RETRY_WINDOW_MS;
  }

  #consulOutages(): DependencyOutage[] {
    const agent = this.#currentOutage("consul-agent", this.#agent);
    if (agent?.reason === "no-answer") return [agent];
    // Only the first outage is kept for each reason. The agent comes last, because a refused read of the catalog
    // matters more.
    const all = [
      this.#currentOutage("consul-servers", this.#servers),
      this.#currentOutage("consul-catalog", this.#healthByRead.catalog),
      this.#currentOutage("consul-catalog", this.#healthByRead.list),
      agent,
    ];
    return all
      .filter((one): one is DependencyOutage => one !== undefined)
      .filter((one, i, rest) => rest.findIndex(({ reason }) => reason === one.reason) === i);
  }

  /** Returns true if the catalog's data on nodes is current. A refusal of /v1/agent/self alone does not affect it. */
  get isCatalogCurrent(): boolean {
    return (
      this.state === "connected" &&
      this.#currentOutage("consul-servers", this.#servers) === undefined &&
      this.#currentOutage("consul-catalog", this.#healthByRead.catalog) === undefined
    );
  }

  get pollIntervalMs(): number {
    return Math.min(this.deps.measureIntervalMs, this.#consulOutages().length > 0 ? OUTAGE_POLL_INTERVAL_MS : Infinity);
  }

  /**
   * Checks Consul's health and returns the agent's description of itself, or undefined if that request failed. While
   * Consul is healthy, the result is cached for half a measure interval. Never rejects.
   */
  async poll(signal: AbortSignal): Promise<AgentSelf | undefined> {
    const { clock, measureIntervalMs } = this.deps;
    if (this.#consulOutages().length > 0 || clock.monoMs() - this.#polledAtMs >= measureIntervalMs / 2) {
      this.#pendingPoll ??= this.#poll(signal).finally(() => (this.#pendingPoll = undefined));
      await this.#pendingPoll;
    }
    return this.#agentSelf;
  }

  /** Records the result of a read that another loop made. `error` is undefined if the read succeeded. */
  reportRead(what: ReportedConsulRead, error: unknown): void {
    this.deps.onError(error);
    const dependency = this.#healthByRead[what];
    if (error === undefined) this.#markUp(dependency);
    else if (!this.#isCausedByOutage(error)) this.#markDown(dependency, error);
  }

  /** Returns true if the error is the result of an agent or server outage, which is logged separately. */
  #isCausedByOutage(error: unknown): boolean {
    if (!(error instanceof ConsulError)) return false;
    if (error.code === "unreachable" || error.code === "no-leader") return true;
    return error.transient && (this.#agent.health.state === "down" || this.#servers.health.state === "down");
  }

  /**
   * An agent without a leader can delay its response to /v1/agent/self for over a minute (seen on 1.16.1 under load;
   * see consul #3700 and #6184). A response to the leader query therefore also counts as proof that the agent is up.
   */
  async #poll(signal: AbortSignal): Promise<void> {
    const { consul, clock, measureIntervalMs, onPoll, onError, writes } = this.deps;
    const options = { signal, timeoutMs: POLL_TIMEOUT_MS };
    const [self, leader] = await Promise.all([
      this.#request(this.#agent, () => consul.self(options)),
      this.#request(this.#servers, () => this.#readLeaderLagMs(options)),
      this.#updateLeaderAddress(options),
    ]);
    if (signal.aborted) return;
    this.#polledAtMs = clock.monoMs();
    if (this.#polledAtMs - this.#servers.lastSuccess.monoMs > measureIntervalMs + ELECTION_MS) {
      this.#lackedServersAtMs = this.#polledAtMs;
      writes?.reset();
    }
    if (writes?.isFailing) this.#writesFailedAtMs = this.#polledAtMs;
    // An agent does not describe itself while one of its own writes hangs. The sidecar must go on writing to notice that.
    const isOnlyHeldUp = "error" in self && isTimeout(self.error) && "value" in leader;
    if (!isOnlyHeldUp) this.#agentSelf = "value" in self ? self.value : undefined;
    if ("value" in self) this.bindAddress = self.value.bindAddress;
    if ("value" in self || !isTimeout(self.error)) this.lastAgent = this.#agentSelf;
    this.deps.ownAgent?.observe(this.#agentSelf, "error" in leader ? leader.error : undefined);
    if ("error" in self) onError(self.error);
    const agentResponded = "value" in leader || isErrorResponse(leader.error);
    if ("value" in self || (agentResponded && !isPermanentError(self.error))) this.#markUp(this.#agent);
    else this.#markDown(this.#agent, self.error);
    if ("value" in leader) {
      this.#leaderLagMs = leader.value;
      this.#markUp(this.#servers);
    } else if (this.#agent.health.state !== "down") {
      onError(leader.error);
      this.#markDown(this.#servers, leader.error);
    }
    const isUp = "value" in leader && this.#agent.health.state !== "down";
    onPoll(isUp, this.#leaderLagMs + clock.monoMs() - this.#servers.lastSuccess.monoMs);
  }

  /** Asks only while writes fail, because no other outage names the leader. Never rejects. */
  async #updateLeaderAddress(options: CallOptions): Promise<void> {
    const { writes, leaderAddress } = this.deps;
    this.#leaderAddress = writes?.isFailing
      ? await leaderAddress?.(options).catch(() => this.#leaderAddress)
      : undefined;
  }

  /** Makes a health request, and marks the dependency as pending while it runs. */
  async #request<T>(dependency: DependencyHealth, call: () => Promise<T>): Promise<{ value: T } | { error: unknown }> {
    const { clock } = this.deps;
    dependency.request = { state: "pending", sinceMs: clock.monoMs() };
    try {
      const value = await call();
      this.#agentRespondedAtMs = clock.monoMs();
      return { value };
    } catch (error) {
      if (isErrorResponse(error)) this.#agentRespondedAtMs = clock.monoMs();
      return { error };
    } finally {
      dependency.request = { state: "idle" };
    }
  }

  /** Returns how long ago the responding server heard from the leader. Rejects with ConsulError if it has none. */
  async #readLeaderLagMs(options: CallOptions): Promise<number> {
    const { knownLeader, lastContactMs } = await this.deps.consul.serviceInstances(LEADER_CHECK_SERVICE, {
      ...options,
      consistency: "stale",
    });
    const lagMs = lastContactMs ?? 0;
    if (knownLeader && lagMs <= MAX_LEADER_LAG_MS) return lagMs;
    throw new ConsulError("no-leader", "health.service", "the Consul server that answers is in contact with no leader");
  }

  /**
   * Returns true if the pending request has taken too long. A request to the agent is not overdue if the agent has
   * responded to the leader query meanwhile.
   */
  #isOverdue(dependency: DependencyHealth, nowMs: number): boolean {
    const { request } = dependency;
    if (request.state === "idle") return false;
    if (dependency === this.#agent && this.#agentRespondedAtMs >= request.sinceMs) return false;
    return nowMs - request.sinceMs > REQUEST_OVERDUE_MS;
  }

  #markUp(dependency: DependencyHealth): void {
    const { clock } = this.deps;
    dependency.lastSuccess = { monoMs: clock.monoMs(), atMs: clock.nowMs() };
    dependency.error = undefined;
    dependency.health.up();
  }

  #markDown(dependency: DependencyHealth, error: unknown): void {
    if (error instanceof ConsulError && error.code === "aborted") return;
    dependency.error = error;
    dependency.health.down(error);
  }

  #currentOutage(name: DependencyName, dependency: DependencyHealth): DependencyOutage | undefined {
    const nowMs = this.deps.clock.monoMs();
    const { lastSuccess, error } = dependency;
    if (error === undefined && !this.#isOverdue(dependency, nowMs)) return undefined;
    // An error of the catalog gets no advice on the address or TLS, because the catalog is read only after the agent
    // has responded.
    const advice = name === "consul-catalog" ? undefined : connectionAdviceForError(error);
    const detail = error instanceof Error ? withAdvice(error.message, advice?.text) : "";
    return {
      source: name,
      reason: outageReason(error),
      ...(detail === "" ? {} : { detail }),
      sinceMs: lastSuccess.atMs,
      forMs: Math.round(nowMs - lastSuccess.monoMs),
    };
  }
}

function connectionAdviceForError(error: unknown): ConnectionAdvice | undefined {
  return error instanceof ConsulError ? connectionAdvice(error) : undefined;
}

/** Returns true if the error is a response from the agent, such as "no leader" or "permission denied". */
function isErrorResponse(error: unknown): boolean {
  return error instanceof ConsulError && !["unreachable", "timeout", "aborted"].includes(error.code);
}

function isTimeout(error: unknown): boolean {
  return error instanceof ConsulError && error.code === "timeout";
}

function isPermanentError(error: unknown): boolean {
  return error instanceof ConsulError && !error.transient && error.code !== "aborted";
}

function outageReason(error: unknown): OutageReason {
  if (!(error instanceof ConsulError)) return "no-answer";
  if (error.code === "no-leader") return "no-leader";
  return error.transient ? "no-answer" : "refused";
}
