/** A part of bounded harm: a client where allocations fail stops attracting them, and a broken job marks no client. */
import type { Allocation } from "../allocation.js";
import { type FaultKind, MINUTE_MS } from "../generate.js";
import type { World } from "../world.js";

const MARKED_RANK = 5;
const EVIDENCE = { failures: 2, withinMs: 10 * MINUTE_MS };
/** This allows for a change of leader, the list of failures, a round and the write of the rank. */
const MARKED_WITHIN_MS = 2 * MINUTE_MS;
/** During these faults, no leader might be able to write a rank. */
export const OUTAGES: readonly FaultKind[] = [
  "refused writes",
  "no Consul leader",
  "no Nomad leader",
  "dead Nomad agent",
  "revoked Consul token",
  "revoked Nomad token",
  "paused leader",
  "killed leader",
  "leader killed in a move",
  "dead zone",
  "dead node",
];

export class FailingClients {
  readonly #dueSinceMs = new Map<number, number>();

  constructor(private readonly world: World) {}

  /** Call this every few seconds for each client. */
  violation(client: number): string | undefined {
    const { nomad, timeline } = this.world;
    const failed = nomad.allocations
      .filter(({ placed, status }) => placed.clientId === nomad.clients[client]?.id && status === "failed")
      .filter((one) => !nomad.groupOf(one).brokenVersions.has(one.version));
    // If clients come and go, or lose power, that rank can also mean missing data.
    const { turnover, zones } = this.world.scenario;
    if (!turnover && !zones && nomad.rankOf(client) === MARKED_RANK && failed.length < EVIDENCE.failures)
      return `node-${client + 1} has rank ${MARKED_RANK} after ${failed.length} failures of working jobs`;
    const isDue =
      failed.filter((one) => this.#isEvidence(one)).length >= EVIDENCE.failures &&
      !nomad.clients[client]?.isOff &&
      this.#canMark();
    const sinceMs = isDue ? (this.#dueSinceMs.get(client) ?? timeline.nowMs) : timeline.nowMs;
    this.#dueSinceMs.set(client, sinceMs);
    if (timeline.nowMs - sinceMs <= MARKED_WITHIN_MS) return undefined;
    return `node-${client + 1} keeps rank ${nomad.rankOf(client)}, although allocations fail there`;
  }

  /** A failed start blames its client if the same version works on another client, and fails on no other. */
  #isEvidence({ placed: { group, client }, version, failedAtMs, firstHealthyAtMs }: Allocation): boolean {
    const { nomad, timeline } = this.world;
    if (firstHealthyAtMs !== undefined || timeline.nowMs - (failedAtMs ?? 0) >= EVIDENCE.withinMs) return false;
    const elsewhere = nomad.allocations.filter(
      (one) => one.placed.group === group && one.version === version && one.placed.client !== client,
    );
    return (
      elsewhere.some(({ isHealthy, isMarkedHealthy }) => isHealthy && isMarkedHealthy === true) &&
      elsewhere.every(({ firstExitAtMs }) => firstExitAtMs === undefined)
    );
  }

  /** Only the first mark is required, because the limit on marks can rule out the others. */
  #canMark(): boolean {
    const { nomad, faults } = this.world;
    const areAllGood = nomad.clients.every(({ index }) => (nomad.rankOf(index) ?? 0) < MARKED_RANK);
    return areAllGood && !OUTAGES.some((kind) => faults.has(kind));
  }
}
