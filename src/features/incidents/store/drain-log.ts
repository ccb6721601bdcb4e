/**
 * Remembers the recent drains of Nomad's clients, and says which outages they explain. The log is stored in the roster,
 * because an autoscaler purges a client from Nomad before Consul misses it, and soon removes the writer too.
 */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import { isOutage } from "../../../beacon/diagnosis/link-issue.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import type { NodeState } from "../../../beacon/records/record.js";
import { DAY_MS, HOUR_MS } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { decodeRoster, type Drain, readRoster, rosterKey } from "../../../sidecar/view/roster.js";
import type { Lease } from "../lease.js";

/** Nomad keeps the last drain for ever, so only a recent one explains an outage. */
const DEPARTURE_WINDOW_MS = HOUR_MS;
/** An outage is dated by the last reply before it, and by other clocks than Nomad's. */
const DATING_ERROR_MS = 10_000;
/** A purge is noticed this late if the purged client was the writer. */
const PURGE_NOTICE_MS = 60_000;
/** A sidecar that keeps running signs the end of its client's drain within this time. */
const SIGNED_WITHIN_MS = 90_000;
/** This many drains add about 30 kB to the roster. */
const MAX_DRAINS = 200;

export interface DrainLogDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  nomad: Pick<NomadConnection, "drainedClients">;
  clock: Pick<Clock, "nowMs">;
  lease: Pick<Lease, "term">;
  lastStateOf: (node: string) => { record: Pick<NodeState, "nomadNodeId" | "issuedAtMs" | "isDrained"> } | undefined;
  /** Lists the IDs of all Nomad clients. Resolves with undefined if the list cannot be relied on. */
  readClientIds: (signal: AbortSignal) => Promise<ReadonlySet<string> | undefined>;
}

export class DrainLog {
  #drains: readonly Drain[] = [];
  #loadedTerm: number | undefined;

  constructor(private readonly deps: DrainLogDeps) {}

  /** Reads the former writer's log, once in each term. Rejects with ConsulError. */
  async load(datacenter: string, signal: AbortSignal): Promise<void> {
    const { term } = this.deps.lease;
    if (term === this.#loadedTerm) return;
    this.#drains = (await readRoster(this.deps.consul, datacenter, { signal }))?.drains ?? [];
    this.#loadedTerm = term;
  }

  /**
   * Returns true if the fault only shows that a drained client has vanished, and both times fit that drain. The loss of a
   * Consul server always matters.
   */
  explains({ finding }: Fault, sinceMs: number, untilMs = sinceMs): boolean {
    if (!isOutage(finding) || finding.hint?.type === "quorum") return false;
    const wasDrained = (name: string) =>
      this.#drains.some(
        ({ node, window }) => node === name && window && window.fromMs <= sinceMs && untilMs < window.untilMs,
      );
    if (finding.sides !== undefined) return finding.sides.some(({ nodes }) => nodes.every(wasDrained));
    return finding.scope !== "cluster" && finding.nodes.some(wasDrained);
  }

  /** Takes the client ID that each node signs. Rejects with ConsulError or NomadError. */
  async update(datacenter: string, clientIds: ReadonlyMap<string, string>, signal: AbortSignal): Promise<void> {
    const { clock, readClientIds } = this.deps;
    await this.load(datacenter, signal);
    await this.#store(
      datacenter,
      this.#drains.map((drain) => this.#closedIfBackInService(drain)),
      signal,
    );
    const shown = await this.#readShownDrains(clientIds, signal);
    const isMissing = (drain: Drain) => !drain.isFinal && !shown.has(idOf(drain));
    const listed = this.#drains.some(isMissing) ? await readClientIds(signal) : undefined;
    const nowMs = Math.round(clock.nowMs());
    const next = new Map(shown);
    const updated = (drain: Drain): Drain => {
      const hasSuccessor = (clientIds.get(drain.node) ?? drain.clientId) !== drain.clientId;
      if (hasSuccessor) return closed(drain, nowMs);
      if (drain.isFinal) return drain;
      if (!isMissing(drain) || listed === undefined) return shown.get(idOf(drain)) ?? drain;
      // A client that Nomad still lists is eligible again, or its drain was cancelled.
      return listed.has(drain.clientId) ? closed(drain, nowMs) : purged(drain, nowMs);
    };
    for (const drain of this.#drains) next.set(idOf(drain), updated(drain));
    // The peers sign an outage for a day after its end.
    const recent = [...next.values()].filter(({ window, isFinal }) =>
      window ? nowMs - window.untilMs < DAY_MS : !isFinal,
    );
    recent.sort((a, b) => b.startedAtMs - a.startedAtMs || a.clientId.localeCompare(b.clientId));
    await this.#store(datacenter, recent.slice(0, MAX_DRAINS), signal);
  }

  /**
   * The writer can miss that a client is eligible again, as after a purge or while its own Nomad agent is down. The
   * client's sidecar cannot.
   */
  #closedIfBackInService(drain: Drain): Drain {
    const state = this.deps.lastStateOf(drain.node)?.record;
    if (drain.window === undefined || state?.nomadNodeId !== drain.clientId) return drain;
    const isBack = !state.isDrained && state.issuedAtMs > drain.window.fromMs + SIGNED_WITHIN_MS;
    return isBack ? closed(drain, state.issuedAtMs - DATING_ERROR_MS) : drain;
  }

  async #readShownDrains(clientIds: ReadonlyMap<string, string>, signal: AbortSignal): Promise<Map<string, Drain>> {
    const nodes = new Map(this.#drains.map(({ clientId, node }) => [clientId, node]));
    for (const [node, clientId] of clientIds) nodes.set(clientId, node);
    const drains = (await this.deps.nomad.drainedClients({ signal })).flatMap(
      ({ clientId, startedAtMs, endedAtMs }) => {
        const node = nodes.get(clientId);
        if (node === undefined) return [];
        return { node, clientId, startedAtMs, ...(endedAtMs !== undefined && { window: windowAfter(endedAtMs) }) };
      },
    );
    return new Map(drains.map((drain) => [idOf(drain), drain]));
  }

  /** If the roster is absent or has just changed, the next update tries again. */
  async #store(datacenter: string, drains: readonly Drain[], signal: AbortSignal): Promise<void> {
    if (isDeepStrictEqual(drains, this.#drains)) return;
    const { consul } = this.deps;
    const { value: entry } = await consul.kvGet(rosterKey(datacenter), { signal });
    const roster = decodeRoster(entry);
    if (entry === null || roster === undefined) return;
    const value = JSON.stringify({ ...roster, drains });
    if (await consul.kvPut(entry.key, value, { cas: entry.modifyIndex, signal })) this.#drains = drains;
  }
}

function idOf({ clientId, startedAtMs }: Drain): string {
  return `${clientId} ${startedAtMs}`;
}

function windowAfter(endedAtMs: number) {
  return { fromMs: endedAtMs - DATING_ERROR_MS, untilMs: endedAtMs + DEPARTURE_WINDOW_MS };
}

/** Returns a drain that still explains the past outages of its node, but no later one. */
function closed(drain: Drain, nowMs: number): Drain {
  const { window } = drain;
  return {
    ...drain,
    isFinal: true,
    ...(window && { window: { ...window, untilMs: Math.min(window.untilMs, nowMs) } }),
  };
}

/** The end of a drain and the purge can both fall between two updates. */
function purged(drain: Drain, nowMs: number): Drain {
  return { window: windowAfter(Math.max(drain.startedAtMs, nowMs - PURGE_NOTICE_MS)), ...drain, isFinal: true };
}
