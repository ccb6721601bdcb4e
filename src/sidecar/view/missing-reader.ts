/** Reads what missing-nodes.ts needs. While all servers are alive, that costs two small reads from KV now and then. */
import { undefinedOnError } from "../../agents/agent-error.js";
import type { CatalogNode, ConsulApi, Member, ReadOptions } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";
import { deadTargetHostsOf, type Membership, type MissingNode, missingNodesOf, serversOf } from "./missing-nodes.js";
import { readRoster, type Roster } from "./roster.js";
import { readTargetHosts, type TargetHost } from "./target-hosts.js";

export interface MissingReaderDeps {
  consul: Pick<ConsulApi, "failedNodes" | "kvGet" | "members">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** A sidecar has read the members some seconds ago. A command has not. */
  peerRecords?: { readonly members: readonly Member[] };
}

/** A planned leave must show before the writer's second round opens an incident. Otherwise only a power cut is news. */
const READ_INTERVAL_MS = { whileMissing: 2_000, atRest: 20_000 };
/** After a power cut, a new writer has listed the missing nodes within this time of the sidecars' start. */
const STARTUP_MS = 120_000;
const TARGET_HOSTS_INTERVAL_MS = 10_000;

export class MissingReader {
  #roster: Roster | undefined;
  #readAtMs = Number.NEGATIVE_INFINITY;
  #targetHosts: { hosts: readonly TargetHost[]; atMs: number } = { hosts: [], atMs: Number.NEGATIVE_INFINITY };
  #firstReadAtMs: number | undefined;

  constructor(private readonly deps: MissingReaderDeps) {}

  /** Rejects with ConsulError, except for a missing permission. */
  async read(catalog: readonly CatalogNode[], datacenter: string, options: ReadOptions): Promise<MissingNode[]> {
    const { consul, clock, peerRecords } = this.deps;
    const known = peerRecords?.members ?? [];
    const membership = (members: readonly Member[]) => ({
      members,
      catalog,
      roster: this.#roster,
      nowMs: clock.nowMs(),
    });
    const isStarting = clock.monoMs() - (this.#firstReadAtMs ??= clock.monoMs()) < STARTUP_MS;
    const mayChange = isStarting || missingNodesOf(membership(known)).length > 0;
    const intervalMs = READ_INTERVAL_MS[mayChange ? "whileMissing" : "atRest"];
    if (clock.monoMs() - this.#readAtMs >= intervalMs) {
      this.#roster = await undefinedOnError("permission", readRoster(consul, datacenter, options));
      this.#readAtMs = clock.monoMs();
    }
    const hosts = await this.#readTargetHosts(datacenter, options);
    const { dead } = serversOf(membership(known));
    // The list of members is large, so it is read only to confirm a suspicion: a listed server may just have returned.
    const isInDoubt =
      peerRecords === undefined
        ? dead.length > 0 || !isComplete(this.#roster) || hosts.some(({ down }) => down)
        : dead.some(({ entry }) => catalog.some(({ node }) => node === entry.node));
    const members = isInDoubt ? await this.#membersOf(catalog, options) : known;
    const confirmed = await withFailedServers(consul, membership(members), options);
    return [...missingNodesOf(confirmed), ...deadTargetHostsOf(hosts, catalog, members)];
  }

  async #readTargetHosts(datacenter: string, options: ReadOptions): Promise<readonly TargetHost[]> {
    const { consul, clock } = this.deps;
    if (clock.monoMs() - this.#targetHosts.atMs >= TARGET_HOSTS_INTERVAL_MS) {
      const list = await undefinedOnError("permission", readTargetHosts(consul, datacenter, clock.nowMs(), options));
      this.#targetHosts = { hosts: list?.hosts ?? [], atMs: clock.monoMs() };
    }
    return this.#targetHosts.hosts;
  }

  /** Returns no members if the catalog is that of another datacenter than the agent's. */
  async #membersOf(catalog: readonly CatalogNode[], { signal }: ReadOptions): Promise<Member[]> {
    const members = (await undefinedOnError("permission", this.deps.consul.members({ signal }))) ?? [];
    const serverIds = new Set(members.map(({ serverId }) => serverId));
    return catalog.some(({ nodeId }) => serverIds.has(nodeId)) ? members : [];
  }
}

/**
 * An agent never learns of a member that had failed before it started, and the catalog lists a dead server until autopilot
 * removes it. Only such a server causes a read. Rejects with ConsulError.
 */
export async function withFailedServers(
  consul: Pick<ConsulApi, "failedNodes">,
  membership: Membership,
  options: ReadOptions,
): Promise<Membership> {
  const hasGossip = membership.members.length > 0;
  const isInDoubt = serversOf(membership).live.some(
    ({ entry, status }) => status === undefined && (hasGossip || entry.sinceMs !== undefined),
  );
  return isInDoubt ? { ...membership, failed: (await consul.failedNodes(options)).value } : membership;
}

function isComplete(roster: Roster | undefined): boolean {
  return roster !== undefined && roster.servers.every(({ sinceMs, isRetired }) => sinceMs === undefined || isRetired);
}
