/** Applies the rules that hold only for rebalancing. Calls reject with NomadError. */
import type { Clock } from "../../../../runtime/clock.js";
import type { StayReason } from "../../moves/stay-reason.js";
import type { RankedClient } from "../../ranks/rank.js";
import type { Candidate, ObservedJob } from "../candidates.js";
import type { ClientHealth } from "../client-health.js";
import { type MoveDelays, waitsOfGroup } from "../delays.js";
import type { Waits } from "../waits.js";
import { reasonToAwaitCalm, reasonToGiveWay, type Surroundings } from "./calm.js";
import type { ExcludedClients } from "./excluded-clients.js";

export interface RebalancerDeps {
  /** Reads the clients afresh. Their ranks are those in Nomad, which no round has confirmed. */
  readClients: (datacenter: string, signal: AbortSignal) => Promise<readonly RankedClient[]>;
  delays: MoveDelays;
  clock: Pick<Clock, "monoMs">;
}

/** The ranks' rounds read the clients as often. */
const CLIENTS_TTL_MS = 10_000;

export class Rebalancer {
  /** In one check of a job, all allocations of a group share the reason to wait. */
  readonly #reasons = new WeakMap<ObservedJob, Map<string, StayReason | undefined>>();
  #unranked: { clients: readonly RankedClient[]; atMonoMs: number } | undefined;

  constructor(
    private readonly deps: RebalancerDeps,
    private readonly excluded: ExcludedClients,
    private readonly health: ClientHealth,
    private readonly waits: Waits,
  ) {}

  /** Returns the clients without ranks, for a leader that has none. */
  async unrankedClients(datacenter: string, signal: AbortSignal): Promise<readonly RankedClient[]> {
    const { readClients, clock } = this.deps;
    if (this.#unranked === undefined || clock.monoMs() - this.#unranked.atMonoMs >= CLIENTS_TTL_MS) {
      const clients = (await readClients(datacenter, signal)).map((one) => ({ ...one, ranks: new Map() }));
      this.#unranked = { clients, atMonoMs: clock.monoMs() };
    }
    return this.#unranked.clients;
  }

  /** Keeps the targets that the group may use and whose nodes are known to be sound. Without one, a group is even enough. */
  async narrow(candidates: readonly Candidate[], { job }: ObservedJob): Promise<Candidate[]> {
    const narrowed = [];
    const excludedByGroup = new Map<string, ReadonlySet<string>>();
    for (const candidate of candidates) {
      if (candidate.goal.urgency !== "rebalancing") narrowed.push(candidate);
      else if (candidate.choice.stay === undefined) {
        const { group } = candidate.allocation;
        const excluded = excludedByGroup.get(group) ?? (await this.excluded.of(job, group));
        excludedByGroup.set(group, excluded);
        const targets = candidate.choice.targets.filter((id) => !excluded.has(id) && this.mayBeTarget(id));
        if (targets.length > 0) narrowed.push({ ...candidate, choice: { targets } });
      }
    }
    return narrowed;
  }

  noteNewTarget(): void {
    this.excluded.noteNewTarget();
  }

  mayBeTarget(clientId: string): boolean {
    return this.health.isSound(clientId);
  }

  async reasonToWait(candidate: Candidate, observed: ObservedJob): Promise<StayReason | undefined> {
    if (candidate.goal.urgency !== "rebalancing") return undefined;
    const known = this.#reasons.get(observed) ?? new Map<string, StayReason | undefined>();
    const { group } = candidate.allocation;
    if (!known.has(group)) {
      const around = await this.#surroundings(candidate, observed);
      known.set(group, reasonToGiveWay(candidate, this.waits.all()) ?? reasonToAwaitCalm(candidate, around));
      this.#reasons.set(observed, known);
    }
    return known.get(group);
  }

  /** Reads the clients once more just before a stop, because a drain can have begun since the last round. */
  async reasonInNewDrain(candidate: Candidate, observed: ObservedJob, datacenter: string, signal: AbortSignal) {
    if (candidate.goal.urgency !== "rebalancing") return undefined;
    const draining = (await this.deps.readClients(datacenter, signal)).filter(({ isDraining }) => isDraining);
    const clients = observed.clients.map((one) => ({ ...one, isDraining: draining.some(({ id }) => id === one.id) }));
    const reason = reasonToAwaitCalm(candidate, await this.#surroundings(candidate, { ...observed, clients }));
    this.#reasons.get(observed)?.set(candidate.allocation.group, reason);
    return reason;
  }

  async #surroundings(candidate: Candidate, observed: ObservedJob): Promise<Surroundings> {
    const { delays, clock } = this.deps;
    const excluded = await this.excluded.of(observed.job, candidate.allocation.group);
    const waits = waitsOfGroup(candidate, this.waits.of(observed.job));
    return { observed, excluded, waits, health: this.health, delays, monoMs: clock.monoMs() };
  }
}
