/**
 * What this sidecar hears of its cluster from, and whether it still does: the Consul agent beside it, Consul's servers
 * behind that agent, and the catalog, which an ACL token may not be allowed to read. The listing, /readyz, the metrics
 * and the log all say what stands here, and nothing else asks whether Consul is there.
 *
 * Each hangs on the one before it, so that one outage has one name and one log line.
 */
import type { SilenceReason, DependencyOutage, SourceName } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import { type ConnectionAdvice, connectionAdvice, withAdvice } from "../../agents/consul/advice.js";
import { type AgentSelf, type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import type { OwnProblems } from "./own-problems.js";
import { HealthLog, type HealthLogger } from "../../runtime/health-log.js";

/**
 * No service has this name. An answer about it is the smallest one in which a server says whether it knows a leader; it
 * is read as every other read is, so that a refused token shows too.
 */
const NO_SERVICE = "ibrl-is-there-a-leader";
/**
 * Both questions are answered from memory. A busy machine may take seconds; an agent that stands still never answers.
 */
const ANSWER_MS = 4_000;
/** A question that waits this long counts as unanswered for whoever asks meanwhile. */
const OVERDUE_MS = 1_500;
/** While something is silent, so that its return is seen at once. */
const RETRY_MS = 1_000;
/** A server that heard its leader longer ago has old news, even if it has not noticed yet. */
const MAX_BEHIND_MS = 10_000;

/** What the other loops read of Consul. `list`: nodes and their states, when somebody asks for them. */
export type WatchedRead = "catalog" | "pins" | "events" | "list";

interface Source {
  health: HealthLog;
  /** When it answered last, or when this process began. */
  heard: { monoMs: number; atMs: number };
  askedMs: number | undefined;
  error: unknown;
}

export interface ConsulHealthDeps {
  consul: Pick<ConsulApi, "self" | "serviceInstances">;
  clock: Clock;
  logger: HealthLogger;
  measureIntervalMs: number;
  problems?: Pick<OwnProblems, "list">;
  /** After each look. `staleMs`: how old the newest word of Consul's servers is. */
  onLook: (consulAnswers: boolean, staleMs: number) => void;
  /** Each failed request; undefined is a success. */
  onError: (error: unknown) => void;
}

export class ConsulHealth {
  readonly #agent: Source;
  readonly #servers: Source;
  readonly #reads: Record<WatchedRead, Source>;
  #self: AgentSelf | undefined;
  #looking: Promise<void> | undefined;
  #lookedAtMs = Number.NEGATIVE_INFINITY;
  #behindMs = 0;
  /** Its latest answer of any kind, a refusal too. */
  #agentSpokeMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: ConsulHealthDeps) {
    const { clock, logger } = deps;
    const source = (health: HealthLog): Source => ({
      health,
      heard: { monoMs: clock.monoMs(), atMs: clock.nowMs() },
      askedMs: undefined,
      error: undefined,
    });
    const read = (dependency: string): Source => source(this.health(dependency));
    this.#agent = source(new HealthLog({ dependency: "consul", logger, clock, advice: adviceOn }));
    this.#servers = source(new HealthLog({ dependency: "consul leader", logger, clock, advice: adviceOn }));
    this.#reads = {
      catalog: read("consul catalog"),
      pins: read("consul pins"),
      events: read("consul events"),
      list: read("consul listing"),
    };
  }

  /** The log of something else that is reached by way of Consul: it says nothing of what a silent source explains. */
  readonly health = (dependency: string): HealthLog => {
    const { logger, clock } = this.deps;
    return new HealthLog({ dependency, logger, clock, explained: (error) => this.#explains(error) });
  };

  /** Whether the agent was asked and has answered, in whatever way. */
  get state(): "connecting" | "connected" | "unreachable" {
    if (this.#agent.health.state === "unknown") return "connecting";
    return this.#silence("consul-agent", this.#agent)?.reason === "no-answer" ? "unreachable" : "connected";
  }

  /** Of Consul's own DNS names. */
  get dnsDomain(): string {
    return this.#self?.dnsDomain ?? "consul";
  }

  /** The agent is there, and the token may not ask it who it is. */
  get refused(): boolean {
    return this.#agent.health.state === "refused";
  }

  /** What is silent at this moment, the cause first; empty while Consul can be believed, and others see this host. */
  silent(): DependencyOutage[] {
    return [...(this.deps.problems?.list() ?? []), ...this.#silentOfConsul()];
  }

  #silentOfConsul(): DependencyOutage[] {
    const agent = this.#silence("consul-agent", this.#agent);
    if (agent?.reason === "no-answer") return [agent];
    // The agent last: of two refusals the one that takes knowledge away has to stay.
    const all = [
      this.#silence("consul-servers", this.#servers),
      this.#silence("consul-catalog", this.#reads.catalog),
      this.#silence("consul-catalog", this.#reads.list),
      agent,
    ];
    return all
      .filter((one): one is DependencyOutage => one !== undefined)
      .filter((one, i, rest) => rest.findIndex(({ reason }) => reason === one.reason) === i);
  }

  /**
   * Whether what the catalog says of nodes holds now. An agent that only refuses to say who it is changes nothing in
   * it.
   */
  get knowsNodes(): boolean {
    return (
      this.state === "connected" &&
      this.#silence("consul-servers", this.#servers) === undefined &&
      this.#silence("consul-catalog", this.#reads.catalog) === undefined
    );
  }

  /** Between two looks. */
  get pauseMs(): number {
    return Math.min(this.deps.measureIntervalMs, this.#silentOfConsul().length > 0 ? RETRY_MS : Infinity);
  }

  /**
   * Who the agent says we are; undefined while it does not. While all is well, one look for all who ask within half a
   * beat. Never rejects.
   */
  async look(signal: AbortSignal): Promise<AgentSelf | undefined> {
    const { clock, measureIntervalMs } = this.deps;
    if (this.#silentOfConsul().length > 0 || clock.monoMs() - this.#lookedAtMs >= measureIntervalMs / 2) {
      this.#looking ??= this.#look(signal).finally(() => (this.#looking = undefined));
      await this.#looking;
    }
    return this.#self;
  }

  /** The outcome of a read that another loop made: undefined, or why it failed. */
  read(what: WatchedRead, error: unknown): void {
    this.deps.onError(error);
    const source = this.#reads[what];
    if (error === undefined) this.#answered(source);
    else if (!this.#explains(error)) this.#failed(source, error);
  }

  /** Whether a failed call to Consul has its cause in a source that is silent, and that has its line already. */
  #explains(error: unknown): boolean {
    if (!(error instanceof ConsulError)) return false;
    if (error.code === "unreachable" || error.code === "no-leader") return true;
    return error.transient && (this.#agent.health.state === "down" || this.#servers.health.state === "down");
  }

  /**
   * An agent without a leader may hold back the answer about itself for a minute and more (seen once on 1.16.1, on a
   * busy machine; the cause was not found, consul #3700 and #6184 have the same). Any other answer shows that it is
   * there.
   */
  async #look(signal: AbortSignal): Promise<void> {
    const { consul, clock, onLook, onError } = this.deps;
    const options = { signal, timeoutMs: ANSWER_MS };
    const ask = async <T>(source: Source, call: () => Promise<T>): Promise<{ value: T } | { error: unknown }> => {
      source.askedMs = clock.monoMs();
      try {
        const value = await call();
        this.#agentSpokeMs = clock.monoMs();
        return { value };
      } catch (error) {
        if (isAnswer(error)) this.#agentSpokeMs = clock.monoMs();
        return { error };
      } finally {
        source.askedMs = undefined;
      }
    };
    const [self, leader] = await Promise.all([
      ask(this.#agent, () => consul.self(options)),
      ask(this.#servers, async () => {
        const { knownLeader, lastContactMs } = await consul.serviceInstances(NO_SERVICE, {
          ...options,
          consistency: "stale",
        });
        if (knownLeader && (lastContactMs ?? 0) <= MAX_BEHIND_MS) return lastContactMs ?? 0;
        throw new ConsulError(
          "no-leader",
          "health.service",
          "the Consul server that answers is in contact with no leader",
        );
      }),
    ]);
    if (signal.aborted) return;
    this.#lookedAtMs = clock.monoMs();
    this.#self = "value" in self ? self.value : undefined;
    if ("error" in self) onError(self.error);
    const isThere = "value" in leader || isAnswer(leader.error);
    if ("value" in self || (isThere && !isRefusal(self.error))) this.#answered(this.#agent);
    else this.#failed(this.#agent, self.error);
    if ("value" in leader) {
      this.#behindMs = leader.value;
      this.#answered(this.#servers);
    } else if (this.#agent.health.state !== "down") {
      onError(leader.error);
      this.#failed(this.#servers, leader.error);
    }
    const isUp = "value" in leader && this.#agent.health.state !== "down";
    onLook(isUp, this.#behindMs + clock.monoMs() - this.#servers.heard.monoMs);
  }

  #answered(source: Source): void {
    const { clock } = this.deps;
    source.heard = { monoMs: clock.monoMs(), atMs: clock.nowMs() };
    source.error = undefined;
    source.health.up();
  }

  #failed(source: Source, error: unknown): void {
    if (error instanceof ConsulError && error.code === "aborted") return;
    source.error = error;
    source.health.down(error);
  }

  #silence(name: SourceName, { heard, askedMs, error }: Source): DependencyOutage | undefined {
    const nowMs = this.deps.clock.monoMs();
    const hasSpoken = name === "consul-agent" && askedMs !== undefined && this.#agentSpokeMs >= askedMs;
    const isOverdue = askedMs !== undefined && !hasSpoken && nowMs - askedMs > OVERDUE_MS;
    if (error === undefined && !isOverdue) return undefined;
    // The catalog is read only after the agent has answered, so its address and TLS settings are right.
    const advice = name === "consul-catalog" ? undefined : adviceOn(error);
    const detail = error instanceof Error ? withAdvice(error.message, advice?.text) : "";
    return {
      source: name,
      reason: reasonOf(error),
      ...(detail === "" ? {} : { detail }),
      sinceMs: heard.atMs,
      forMs: Math.round(nowMs - heard.monoMs),
    };
  }
}

function adviceOn(error: unknown): ConnectionAdvice | undefined {
  return error instanceof ConsulError ? connectionAdvice(error) : undefined;
}

/** Also an error may be an answer: that there is no leader, or no right to know. */
function isAnswer(error: unknown): boolean {
  return error instanceof ConsulError && !["unreachable", "timeout", "aborted"].includes(error.code);
}

function isRefusal(error: unknown): boolean {
  return error instanceof ConsulError && !error.transient && error.code !== "aborted";
}

function reasonOf(error: unknown): SilenceReason {
  if (!(error instanceof ConsulError)) return "no-answer";
  if (error.code === "no-leader") return "no-leader";
  return error.transient ? "no-answer" : "refused";
}
