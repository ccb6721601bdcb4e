/**
 * Keeps the roster (sidecar/view/roster.ts) while this sidecar is the writer. It writes only if the members change. A
 * second key, which only the next writer reads, lists the clients whose sidecars run.
 */
import { isDeepStrictEqual } from "node:util";
import type { CatalogNode, ConsulApi, KvEntry } from "../../../agents/consul/api.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { stateKey } from "../../../beacon/records/consul-documents.js";
import { NAME_RULE } from "../../../beacon/records/record.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import type { SidecarNodes } from "../../../beacon/trust/registry.js";
import type { TrustPolicy } from "../../../beacon/trust/trust-policy.js";
import type { Clock } from "../../../runtime/clock.js";
import {
  bootstrapExpectOf,
  isRecent,
  type Membership,
  missingClientsOf,
  type Servers,
  serversOf,
} from "../../../sidecar/view/missing-nodes.js";
import { withFailedServers } from "../../../sidecar/view/missing-reader.js";
import { decodeRoster, type RosterEntry, rosterKey } from "../../../sidecar/view/roster.js";
import { verifyStoredState } from "../../../sidecar/watch/records/verification-cache.js";
import type { Lease } from "../lease.js";
import { hasLeft, type LeavingServers } from "./leaving-servers.js";

export interface RosterKeeperDeps {
  consul: Pick<ConsulApi, "members" | "failedNodes" | "kvGet" | "kvPut">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  lease: Pick<Lease, "isHeld" | "lapse">;
  trust: Pick<TrustPolicy, "trustOf">;
  /** Resolves with undefined while Consul's catalog is not current. */
  readCatalog: () => Promise<{ datacenter: string; nodes: readonly CatalogNode[]; sidecars: SidecarNodes } | undefined>;
  leaving: Pick<LeavingServers, "update">;
  /** Returns true if this sidecar has run, and has reached Consul's servers, since that Unix time. */
  hasHadServersSince: (atMs: number) => boolean;
}

/** The keys are read again at this interval, in case somebody has deleted or restored them. */
const REFRESH_INTERVAL_MS = 60_000;
/** The list of 1,000 clients has about 20 kB, and is written at most once a minute. */
const LIST_INTERVAL_PER_CLIENT_MS = 60;
/** More would not fit into one value in KV. */
const MAX_MISSING_CLIENTS = 1_000;
/** This stands in for `bootstrap_expect` if no server has it. */
const USUAL_VOTERS = 3;
/** A replacement often adds the new servers first. Additional ones count only if they outlast it. */
const GROWTH_SETTLES_MS = 3_600_000;
/** The leader drops forgotten nodes from the catalog within a minute, so a later loss is not the outage's. */
const OUTAGE_AFTERMATH_MS = 120_000;

export class RosterKeeper {
  #stored: { roster: KvEntry | null; clients: string[]; atMs: number } | undefined;
  #listedAtMs = Number.NEGATIVE_INFINITY;
  #grownAtMs: number | undefined;
  /** These listed clients have been members since the lease was taken, so only a prune can make Consul forget them. */
  #seen = new Set<string>();
  /** The roster was last brought up to date after this lapse of the lease. */
  #recordedLapse: Lease["lapse"];

  constructor(private readonly deps: RosterKeeperDeps) {}

  /** Does nothing unless this sidecar is the writer. Rejects with ConsulError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, clock, lease, leaving, readCatalog } = this.deps;
    if (!lease.isHeld || lease.lapse !== this.#recordedLapse) this.#seen.clear();
    if (!lease.isHeld) return void (this.#stored = undefined);
    const members = await consul.members({ signal });
    await leaving.update(members, signal);
    const catalog = await readCatalog();
    if (catalog === undefined) return;
    const { datacenter, nodes, sidecars } = catalog;
    const stored = await this.#read(datacenter, signal);
    const membership = { members, catalog: nodes, roster: decodeRoster(stored.roster), nowMs: clock.nowMs() };
    const servers = serversOf(await withFailedServers(consul, membership, { signal }));
    const { running, forgotten } = sortClients(stored.clients, sidecars, membership);
    const present = new Set(members.map(({ name }) => name));
    this.#seen = new Set([...stored.clients, ...running].filter((node) => this.#seen.has(node) || present.has(node)));
    const unseen = forgotten.filter((node) => !this.#seen.has(node));
    const roster = {
      ...membership.roster,
      voters: this.#votersOf(servers, membership),
      servers: this.#entriesOf(servers).sort((a, b) => (a.node < b.node ? -1 : 1)),
      missingClients: await this.#withForgotten(missingClientsOf(membership), unseen, datacenter, signal),
    };
    if (!isDeepStrictEqual(roster, membership.roster)) {
      this.#stored = undefined;
      const cas = stored.roster?.modifyIndex ?? "0";
      if (!(await consul.kvPut(rosterKey(datacenter), JSON.stringify(roster), { cas, signal }))) return;
    }
    this.#recordedLapse = lease.lapse;
    const isDue =
      forgotten.length > 0 || clock.monoMs() - this.#listedAtMs >= running.length * LIST_INTERVAL_PER_CLIENT_MS;
    if (!isDue || isDeepStrictEqual(running, stored.clients)) return;
    await consul.kvPut(clientsKey(datacenter), running.join("\n"), { signal });
    stored.clients = running;
    this.#listedAtMs = clock.monoMs();
  }

  async #read(datacenter: string, signal: AbortSignal) {
    const { consul, clock } = this.deps;
    if (this.#stored !== undefined && clock.monoMs() - this.#stored.atMs < REFRESH_INTERVAL_MS) return this.#stored;
    const { value: roster } = await consul.kvGet(rosterKey(datacenter), { signal });
    const { value: list } = await consul.kvGet(clientsKey(datacenter), { signal });
    const lines = list === null ? [] : Buffer.from(list.value).toString().split("\n");
    return (this.#stored = { roster, clients: lines.filter((name) => NAME_RULE.test(name)), atMs: clock.monoMs() });
  }

  #entriesOf({ live, absent, dead }: Servers): RosterEntry[] {
    const nowMs = this.deps.clock.nowMs();
    const isFirstAfterOutage = this.deps.lease.lapse !== this.#recordedLapse;
    const remembered = absent.filter(({ entry, status }) => status !== undefined || isRecent(entry, nowMs));
    return [
      ...live.map(({ entry: { node, nodeId, address } }) => ({ node, nodeId, address })),
      ...remembered.map((server) => {
        const { entry, status } = server;
        // A server that is absent when an outage ends has failed before that, and has often caused it.
        const outageSinceMs = status === undefined || isFirstAfterOutage ? this.#outageSinceMs() : undefined;
        const absence = {
          sinceMs: outageSinceMs ?? nowMs,
          noticedAtMs: nowMs,
          hasNotReturned: trueIf(status === undefined && outageSinceMs !== undefined),
        };
        const isRetired = trueIf(!dead.includes(server));
        return omitUndefined({ ...(entry.sinceMs === undefined && absence), ...entry, isRetired });
      }),
    ];
  }

  #votersOf({ live, dead, voters }: Servers, { members, roster }: Membership): number {
    const monoMs = this.deps.clock.monoMs();
    const limit = Math.max(voters, bootstrapExpectOf(members) ?? USUAL_VOTERS);
    this.#grownAtMs = live.length > limit ? (this.#grownAtMs ?? monoMs) : undefined;
    if (dead.length > 0) return Math.min(voters, live.length + dead.length);
    const isGrowthNew =
      roster !== undefined && this.#grownAtMs !== undefined && monoMs - this.#grownAtMs < GROWTH_SETTLES_MS;
    return isGrowthNew ? limit : live.length;
  }

  /**
   * Adds the forgotten clients that an outage has taken. They have left a state under a trusted key, whereas a sidecar
   * that stops deletes its state.
   */
  async #withForgotten(
    known: readonly RosterEntry[],
    forgotten: readonly string[],
    datacenter: string,
    signal: AbortSignal,
  ) {
    const { consul, clock, trust, hasHadServersSince } = this.deps;
    const missing = new Map(known.map((entry) => [entry.node, entry]));
    const noticedAtMs = clock.nowMs();
    const outageSinceMs = this.#outageSinceMs();
    for (const node of forgotten.slice(0, Math.max(0, MAX_MISSING_CLIENTS - known.length))) {
      const state = verifyStoredState((await consul.kvGet(stateKey(node), { signal })).value, { node, datacenter });
      if (!state.ok || trust.trustOf(state.verified).by === undefined) continue;
      const { nodeId, address, issuedAtMs, isDrained } = state.verified.record;
      // Without an outage since its last state, the client was pruned, as the former writer can be.
      if (isDrained || hasHadServersSince(issuedAtMs)) continue;
      // The list of clients is out of date if no writer has kept it for a day.
      if ((outageSinceMs ?? noticedAtMs) - issuedAtMs > DAY_MS) continue;
      missing.set(node, {
        node,
        nodeId,
        address,
        sinceMs: outageSinceMs ?? issuedAtMs,
        noticedAtMs,
        hasNotReturned: true,
      });
    }
    return [...missing.values()];
  }

  /** Returns when the outage began that has just ended, if there was one. */
  #outageSinceMs(): number | undefined {
    const { lapse } = this.deps.lease;
    return lapse !== undefined && this.deps.clock.nowMs() - lapse.untilMs < OUTAGE_AFTERMATH_MS
      ? lapse.sinceMs
      : undefined;
  }
}

/** `before` has the clients that ran. One that has left, or that the catalog reports as down, needs no memory. */
function sortClients(before: readonly string[], sidecars: SidecarNodes, { members, catalog }: Membership) {
  const statuses = new Map(members.map(({ name, status }) => [name, status]));
  const listed = new Set(catalog.map(({ node }) => node));
  const isReportedDown = (node: string) => ["node-down", "sidecar-down"].includes(sidecars.get(node)?.what ?? "");
  const live = members
    .filter(({ name, status, serverId }) => status === "alive" && serverId === undefined && sidecars.has(name))
    .map(({ name }) => name);
  const vanished = before.filter((node) => statuses.get(node) !== "alive" && !hasLeft(statuses.get(node)));
  return {
    running: [...live, ...vanished.filter((node) => listed.has(node))].filter((node) => !isReportedDown(node)).sort(),
    forgotten: vanished.filter((node) => !listed.has(node)),
  };
}

export function clientsKey(datacenter: string): string {
  return `${rosterKey(datacenter)}-clients`;
}

function trueIf(condition: boolean): true | undefined {
  return condition || undefined;
}
