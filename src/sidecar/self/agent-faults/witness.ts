/** Follows the warnings of the local Consul agent, and keeps the faults that they show. */
import type { AgentSelf, ConsulApi, ConsulDiagnostics, Member } from "../../../agents/consul/api.js";
import type { AgentCauseName } from "../../../beacon/diagnosis/causes/agent-causes.js";
import { NAME_RULE, type NodeState } from "../../../beacon/records/record.js";
import { type AgentFault, MAX_AGENT_FAULTS } from "../../../beacon/records/codecs/state-codec.js";
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import { sendsFromOtherAddress } from "./addresses.js";
import { type FailedJoin, parseFailedJoin } from "./failed-join.js";
import type { GossipPort } from "./gossip-port.js";
import { lastingFaults, parseWarning, type Warning, type WarningWindow } from "./warnings.js";

export interface AgentWitnessDeps {
  consul: Pick<ConsulApi, "members"> & Pick<ConsulDiagnostics, "warnings">;
  clock: Clock;
  /** Returns undefined while the agent does not describe itself. Its warnings need the same right. */
  agent: () => AgentSelf | undefined;
  /** A closed gossip port explains the agent's warnings, so its fault takes their place. */
  gossipPort?: Pick<GossipPort, "fault">;
  /** Gets the reason of each failed join, and undefined when the agent has stopped reporting one. */
  onFailedJoin?: (join: FailedJoin | undefined) => void;
}

/** An agent repeats a failed join every 30 s, so each window has one. */
const WARNING_WINDOW_MS = 35_000;
/** Some releases of Consul end every response after 30 s (hashicorp/consul#23267), so a window takes several. */
const MAX_READ_MS = 25_000;
/** A join also waits 10 s for each address that does not answer. */
const FAILED_JOIN_TTL_MS = 120_000;
const AGENT_WAIT_MS = 5_000;

type KnownFault = AgentFault & { cause: AgentCauseName };

export class AgentWitness {
  /** True if the last two windows could be read. */
  hasJudged = false;
  failedJoin: FailedJoin | undefined;
  #joinFailedAtMs = 0;
  #previous: WarningWindow | undefined;
  #warned: readonly KnownFault[] = [];

  constructor(private readonly deps: AgentWitnessDeps) {}

  get faults(): readonly KnownFault[] {
    const ofPort = this.deps.gossipPort?.fault;
    return ofPort === undefined ? this.#warned : [ofPort];
  }

  /** The one of `faults` that is about the local agent itself. */
  get ownFault(): KnownFault | undefined {
    return this.faults.find(({ node }) => node === this.deps.agent()?.nodeName);
  }

  /** Only servers sign the faults of other nodes, and none that a node sees itself, so that one fault costs few writes. */
  stateFields(): Pick<NodeState, "agentFaults" | "watchesRaft"> {
    const agent = this.deps.agent();
    const agentFaults = this.faults
      .filter(({ node, cause }) => node === agent?.nodeName || (agent?.isServer === true && cause !== "udp-gossip"))
      .filter(({ node }) => NAME_RULE.test(node))
      .sort((a, b) => a.sinceMs - b.sinceMs || a.node.localeCompare(b.node))
      .slice(0, MAX_AGENT_FAULTS);
    return {
      ...(agentFaults.length > 0 && { agentFaults }),
      ...(agent?.isLeader && this.hasJudged && { watchesRaft: true }),
    };
  }

  /** Runs until the signal aborts, and never rejects. A window that the signal cuts short changes nothing. */
  async run(signal: AbortSignal, windowMs = WARNING_WINDOW_MS): Promise<void> {
    const { clock } = this.deps;
    while (!signal.aborted) {
      const agent = this.deps.agent();
      const window = agent && (await this.#readWindow(windowMs, signal).catch(() => undefined));
      if (signal.aborted) return;
      if (window === undefined || clock.monoMs() - this.#joinFailedAtMs > FAILED_JOIN_TTL_MS)
        this.#setFailedJoin(undefined);
      const previous = this.#previous;
      this.#previous = window;
      this.hasJudged = previous !== undefined && window !== undefined;
      this.#warned = agent && previous && window ? await this.#judge(previous, window, agent) : [];
      // A first failure is usually a restart of the agent, after which its settings may be wrong.
      if (window === undefined) await clock.sleep(agent && !previous ? windowMs : AGENT_WAIT_MS, signal);
    }
  }

  /** Rejects with ConsulError. The members are read only if a warning needs them. */
  async #readWindow(durationMs: number, signal: AbortSignal): Promise<WarningWindow> {
    const reads = Math.ceil(durationMs / MAX_READ_MS);
    const warnings: Warning[] = [];
    for (let read = 0; read < reads && !signal.aborted; read += 1)
      warnings.push(...(await this.#readWarnings(durationMs / reads, signal)));
    return { warnings, durationMs, members: warnings.length === 0 ? [] : await this.deps.consul.members({ signal }) };
  }

  async #readWarnings(durationMs: number, signal: AbortSignal): Promise<Warning[]> {
    const { consul, clock } = this.deps;
    const reading = childController(signal);
    const ended = clock.sleep(durationMs, reading.signal).then(() => reading.abort());
    const warnings: Warning[] = [];
    try {
      for await (const line of consul.warnings(reading.signal)) {
        const warning = parseWarning(line, clock.monoMs());
        if (warning !== undefined) warnings.push(warning);
        const join = parseFailedJoin(line);
        // A join tries several addresses, and one that is down must not hide the conflict at another.
        if (join !== undefined && (join.reason === "node-id" || this.failedJoin?.reason !== "node-id"))
          this.#setFailedJoin(join);
      }
      await ended;
    } catch (error) {
      if (!reading.signal.aborted) throw error;
    } finally {
      reading.abort();
    }
    return warnings;
  }

  #setFailedJoin(join: FailedJoin | undefined): void {
    this.failedJoin = join;
    this.#joinFailedAtMs = this.deps.clock.monoMs();
    this.deps.onFailedJoin?.(join);
  }

  #judge(previous: WarningWindow, window: WarningWindow, agent: AgentSelf): Promise<KnownFault[]> {
    const startMs = Math.round(this.deps.clock.nowMs() - 2 * window.durationMs);
    const isMisaddressed = async ({ name }: Member) =>
      name === agent.nodeName && (await sendsFromOtherAddress(agent, window.members));
    return Promise.all(
      lastingFaults(previous, window, agent.nodeName).map(async ({ cause, member }) => ({
        cause: (await isMisaddressed(member)) ? "address" : cause,
        node: member.name,
        address: member.address,
        sinceMs: this.#warned.find(({ node }) => node === member.name)?.sinceMs ?? startMs,
      })),
    );
  }
}
