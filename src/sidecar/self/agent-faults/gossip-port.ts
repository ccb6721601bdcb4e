/** Notices that the local Consul agent keeps running, although it has closed its gossip port. */
import type { AgentSelf, ConsulApi } from "../../../agents/consul/api.js";
import type { Clock } from "../../../runtime/clock.js";
import { type Loop, onTick } from "../../../runtime/loops.js";

export interface GossipPortDeps {
  consul: Pick<ConsulApi, "members">;
  clock: Clock;
  agent: () => AgentSelf | undefined;
  /** Never rejects. */
  isClosed: (agent: AgentSelf) => Promise<boolean>;
}

/**
 * The intervals between two tests of the port. An agent loses a conflict about its name seconds after it has got a new
 * address, and its peers blame a firewall half a minute later, so the quick interval applies in that time.
 */
const INTERVAL_MS = { usual: 35_000, quick: 5_000 };
const NEW_ADDRESS_MS = 60_000;
/** An agent that shuts down also responds with a closed port, but not for this long. */
const CONFIRMATION_MS = 10_000;

export class GossipPort {
  /** Undefined unless the port has stayed closed. */
  fault: { cause: "gossip-stopped"; node: string; address: string; sinceMs: number } | undefined;
  #address: { value: string; sinceMonoMs: number } | undefined;
  #testedMonoMs = -Infinity;
  #closed: { sinceMs: number; sinceMonoMs: number } | undefined;

  constructor(private readonly deps: GossipPortDeps) {}

  readonly run: Loop = (signal) => onTick(this.deps.clock, INTERVAL_MS.quick, () => this.#test(signal))(signal);

  async #test(signal: AbortSignal): Promise<void> {
    const { clock, consul, isClosed } = this.deps;
    const [agent, monoMs] = [this.deps.agent(), clock.monoMs()];
    if (agent === undefined) return void (this.fault = this.#closed = undefined);
    if (this.#address?.value !== agent.address) this.#address = { value: agent.address, sinceMonoMs: monoMs };
    const isUrgent = this.#closed !== undefined || monoMs - this.#address.sinceMonoMs < NEW_ADDRESS_MS;
    if (!isUrgent && monoMs - this.#testedMonoMs < INTERVAL_MS.usual) return;
    this.#testedMonoMs = monoMs;

    const responds = () => consul.members({ signal }).then(Boolean, () => false);
    if (!(await isClosed(agent)) || !(await responds())) return void (this.fault = this.#closed = undefined);
    const { sinceMs, sinceMonoMs } = (this.#closed ??= { sinceMs: Math.round(clock.nowMs()), sinceMonoMs: monoMs });
    if (monoMs - sinceMonoMs >= CONFIRMATION_MS)
      this.fault = { cause: "gossip-stopped", node: agent.nodeName, address: agent.address, sinceMs };
  }
}
