/**
 * Measures for how long each client has been healthy, counts its recent faults, and notices its drains. A group is evened out
 * only onto clients that have proven themselves, because a zone that has just returned can fail again.
 */
import type { Clock } from "../../../runtime/clock.js";
import { isGood, RANK, type RankedClient } from "../ranks/rank.js";
import type { NodeCondition } from "../round/node-conditions.js";
import { NO_POLICY } from "./jobs/movable-groups.js";
import type { Since } from "./waits.js";

export interface Health extends Since {
  /** The number of the client's faults in the last hours. */
  faults: number;
}

/** Holds a client's health by one policy, which can find fault with a client whose node is good. */
interface History {
  since: Since | undefined;
  /** The outage from which the client has not recovered yet. Its start and its drains are planned, and no faults. */
  outage: "fault" | "planned" | undefined;
  /** The time at which each fault was last seen. */
  faultsAtMonoMs: number[];
}

interface Observed {
  client: RankedClient;
  condition: NodeCondition | undefined;
  /** The time at which a drain was last seen. */
  drained: Since | undefined;
  /** The time at which its node last shared a fault with others. */
  sharedFault: Since | undefined;
  byPolicy: Map<string, History>;
}

interface Drain {
  client: RankedClient;
  seen: Since;
}

/** A client could fail and return unnoticed in a longer gap between two observations. */
const MAX_GAP_MS = 60_000;
const FORGET_FAULT_AFTER_MS = 6 * 3_600_000;
const FORGET_PURGED_AFTER_MS = 3_600_000;
/** A returning client can look healthy for a moment before its sidecar has restarted. That is still the same outage. */
const RECOVERED_AFTER_MS = 60_000;
const NO_HISTORY: History = { since: undefined, outage: "planned", faultsAtMonoMs: [] };

export class ClientHealth {
  #byId = new Map<string, Observed>();
  /** The clients that were purged after a drain, as an autoscaler does. */
  #purged: readonly Drain[] = [];
  #observedAtMs = -Infinity;

  constructor(private readonly clock: Pick<Clock, "nowMs" | "monoMs">) {}

  observe(clients: readonly RankedClient[], conditions: ReadonlyMap<string, NodeCondition>): void {
    const now = this.#now();
    const hasGap = now.sinceMonoMs - this.#observedAtMs > MAX_GAP_MS;
    this.#observedAtMs = now.sinceMonoMs;
    const conditionsById = new Map([...conditions.values()].map((one) => [one.clientId, one]));
    const policies = new Set([NO_POLICY, ...clients.flatMap(({ ranks }) => [...ranks.keys()])]);
    const observe = (client: RankedClient): Observed => {
      const last = this.#byId.get(client.id);
      // A node without a readable record cannot name its client.
      const byName = conditions.get(client.node ?? "");
      const condition = conditionsById.get(client.id) ?? (byName?.condition === "unresponsive" ? byName : undefined);
      // A drain can begin and end between two observations.
      const isDrained =
        client.isDraining === true || (last !== undefined && last.client.lastDrain !== client.lastDrain);
      const byPolicy = new Map(last?.byPolicy);
      for (const policy of new Set([...policies, ...byPolicy.keys()])) {
        const before = { ...(byPolicy.get(policy) ?? NO_HISTORY), ...(hasGap && { since: undefined }) };
        const state = isDrained ? "drain" : stateOf(client, policy, condition, before);
        byPolicy.set(policy, historyAfter(before, state, now));
      }
      const sharedFault = condition?.sharesFault ? now : last?.sharedFault;
      return { client, condition, drained: isDrained ? now : last?.drained, sharedFault, byPolicy };
    };
    const byId = new Map(clients.map((client) => [client.id, observe(client)]));
    this.#purged = this.drains().filter(
      ({ client, seen }) => !byId.has(client.id) && now.sinceMonoMs - seen.sinceMonoMs < FORGET_PURGED_AFTER_MS,
    );
    this.#byId = byId;
  }

  /** A client that is not healthy counts as if it had just become so. */
  healthOf(clientId: string, policy: string): Health {
    const { since, faultsAtMonoMs } = this.#byId.get(clientId)?.byPolicy.get(policy) ?? NO_HISTORY;
    return { ...(since ?? this.#now()), faults: faultsAtMonoMs.length };
  }

  /** Returns true if the client's node can take work, or has no sidecar that could say otherwise. */
  isSound(clientId: string): boolean {
    return isSound(this.#byId.get(clientId)?.condition);
  }

  /** Returns true if the client's node is or might be faulty. */
  isSuspect(clientId: string): boolean {
    const condition = this.#byId.get(clientId)?.condition;
    return condition !== undefined && !isSound(condition);
  }

  /** Such a client does not prove itself, because its sidecar would miss a fault. */
  isTooBusy(clientId: string): boolean {
    return this.#byId.get(clientId)?.condition?.isTooBusy === true;
  }

  /** Returns true if a replacement would suffer on the client. A dead sidecar alone does not show that. */
  isFaulty(clientId: string): boolean {
    const { condition, isUnfit = false } = this.#byId.get(clientId)?.condition ?? {};
    return condition === "bad" || isUnfit;
  }

  /** Returns when a fault for which no single node is to blame last affected the client, and whether it still does. */
  sharedFaultOf(clientId: string): { seen: Since; isOngoing: boolean } | undefined {
    const { sharedFault: seen, condition } = this.#byId.get(clientId) ?? {};
    return seen && { seen, isOngoing: condition?.sharesFault === true };
  }

  /** Returns the last drain of each client that has had one. */
  drains(): Drain[] {
    const listed = [...this.#byId.values()].flatMap(({ client, drained }) =>
      drained ? { client, seen: drained } : [],
    );
    return [...this.#purged, ...listed];
  }

  #now(): Since {
    return { sinceMonoMs: this.clock.monoMs(), sinceMs: this.clock.nowMs() };
  }
}

function isSound(node: NodeCondition | undefined): boolean {
  if (node?.isAliveWithoutSidecar === true) return true;
  return node?.condition === "good" || (node?.condition === "unclear" && node.isUnjudged !== true);
}

type State = "healthy" | "unproven" | "fault" | "drain";

function stateOf(client: RankedClient, policy: string, node: NodeCondition | undefined, before: History): State {
  const rank = client.ranks.get(policy);
  const isDown = node?.condition === "unresponsive" && node.isAliveWithoutSidecar !== true;
  if (node?.condition === "bad" || isDown || (rank ?? RANK.noData) >= RANK.poor) return "fault";
  // A rank that is changing neither begins a healthy time nor ends one.
  const isRankFine = policy === NO_POLICY || (rank === undefined ? before.since !== undefined : isGood(rank));
  return client.isSchedulable && isSound(node) && node?.isTooBusy !== true && isRankFine ? "healthy" : "unproven";
}

function historyAfter({ since, outage, faultsAtMonoMs }: History, state: State, now: Since): History {
  const recent = faultsAtMonoMs.filter((atMs) => now.sinceMonoMs - atMs < FORGET_FAULT_AFTER_MS);
  if (state === "healthy") {
    const hasRecovered = now.sinceMonoMs - (since ?? now).sinceMonoMs >= RECOVERED_AFTER_MS;
    return { since: since ?? now, outage: hasRecovered ? undefined : outage, faultsAtMonoMs: recent };
  }
  if (state === "unproven") return { since: undefined, outage, faultsAtMonoMs: recent };
  if (state === "drain" || outage === "planned") return { since: undefined, outage: "planned", faultsAtMonoMs: recent };
  const earlier = outage === "fault" ? recent.slice(0, -1) : recent;
  return { since: undefined, outage: "fault", faultsAtMonoMs: [...earlier, now.sinceMonoMs] };
}
