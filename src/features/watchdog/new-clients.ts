/** Finds the Nomad clients that should have a sidecar of `hypercore install` but have none, and times their wait. */
import type { ConsulApi, Member } from "../../agents/consul/api.js";
import type { ClientDetails } from "../../agents/nomad/admin/clients.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import { SIDECAR_JOB } from "../../beacon/diagnosis/summary/members.js";
import { firstNamesOf, type NoticeKind, type SignedNotice } from "../../beacon/records/codecs/watchdog-codec.js";
import { pinKey, pinsPrefix } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import {
  type InstallScope,
  isNewObstacle,
  obstacleOf,
  reasonIncapable,
  reasonOutOfScope,
} from "../placement/install/scope.js";
import { readStoredScope } from "../placement/install/stored-scope.js";
import { type ClientLookup, QUERY_INTERVAL_MS, restAfterLookupMs, shortId } from "./client-lookup.js";

const NOTICE_AFTER_MS = 600_000;

export interface NewClientsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys">;
  nomad: { evictions: Pick<NomadConnection["evictions"], "newestAllocations"> };
  lookup: ClientLookup;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

interface Client {
  /** The Consul node's name. */
  node: string;
  /** Absent after an install of release 0.9, when the node can also be a host without Nomad. */
  clientId?: string;
  /** The sidecar's newest allocation on the client. */
  allocationId?: string | undefined;
  /** True if the client is new, and gets no sidecar until the install runs again. */
  needsInstall: boolean;
}

interface Wait extends Client {
  sinceMs: number;
  sinceMonoMs: number;
  isOverdue: boolean;
}

export class NewClients {
  /** The longest wait comes first. */
  #waits: Wait[] = [];
  #sidecars = 0;
  #nextSearchAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: NewClientsDeps) {}

  /** The nodes that need another install. */
  get names(): string[] {
    return this.#waits.filter(({ needsInstall }) => needsInstall).map(({ node }) => node);
  }

  get notices(): SignedNotice[] {
    const forInstall = this.#waits.filter(({ needsInstall, clientId }) => needsInstall && clientId !== undefined);
    // While all clients are replaced, the last sidecar can be gone within minutes. A running install makes allocations.
    const areHalfWaiting = forInstall.filter(({ allocationId }) => allocationId === undefined).length >= this.#sidecars;
    const isInstallDue = areHalfWaiting || forInstall.some(({ isOverdue }) => isOverdue);
    const stuck = this.#waits.filter(({ needsInstall, isOverdue }) => !needsInstall && isOverdue);
    return [...noticeOf("clients-waiting", isInstallDue ? forInstall : []), ...noticeOf("sidecar-missing", stuck)];
  }

  /**
   * Takes the live members without a sidecar, and the number of those with one. Rejects with ConsulError or NomadError,
   * and then keeps its result.
   */
  async update(
    datacenter: string,
    withoutSidecar: readonly Member[],
    sidecars: number,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock } = this.deps;
    const members = new Set(withoutSidecar.filter(({ serverId }) => serverId === undefined).map(({ name }) => name));
    const now = { sinceMs: clock.nowMs(), sinceMonoMs: clock.monoMs(), isOverdue: false };
    this.#sidecars = sidecars;
    this.#waits = this.#waits
      .filter(({ node }) => members.has(node))
      .map((wait) => ({ ...wait, isOverdue: clock.monoMs() - wait.sinceMonoMs >= NOTICE_AFTER_MS }));
    if (members.size === 0 || clock.monoMs() < this.#nextSearchAtMs) return;
    this.#nextSearchAtMs = clock.monoMs() + restAfterLookupMs(members.size);
    const before = new Map(this.#waits.map((wait) => [wait.clientId ?? wait.node, wait]));
    this.#waits = (await this.#search(datacenter, [...members], signal))
      .map((client) => ({ ...(before.get(client.clientId ?? client.node) ?? now), ...client }))
      .sort((a, b) => a.sinceMonoMs - b.sinceMonoMs || a.node.localeCompare(b.node));
  }

  async #search(datacenter: string, members: readonly string[], signal: AbortSignal): Promise<Client[]> {
    const { consul } = this.deps;
    const options = { consistency: "stale", signal } as const;
    const stored = await readStoredScope(consul, datacenter, options);
    if (stored === undefined) return [];
    const { isUnattended, scope, skippedNodes } = stored;
    const pins = new Set(isUnattended ? [] : (await consul.kvKeys(pinsPrefix(datacenter), options)).value);
    const isPinned = (node: string) => pins.has(pinKey(datacenter, node));
    if (scope === undefined)
      return members
        .filter((node) => !isPinned(node) && !skippedNodes.includes(node))
        .map((node) => ({ node, needsInstall: true }));
    const clients = (await this.deps.lookup.clientsOn(members, signal)).filter((one) =>
      needsSidecar(one, datacenter, scope),
    );
    // The list of allocations is large, and a normal start of an unattended sidecar does without it.
    const needsAllocations = clients.length > 0 && (!isUnattended || this.#hasLongWait());
    const allocations = needsAllocations
      ? await this.deps.nomad.evictions.newestAllocations(SIDECAR_JOB, { signal })
      : [];
    return members.flatMap((node) => {
      const client = clients.find(({ consulNode }) => consulNode === node);
      if (client === undefined) return [];
      const clientId = client.id;
      // Another install would not give this client a sidecar, and an earlier allocation would not show the obstacle.
      if (reasonIncapable(client, datacenter, scope) !== undefined)
        return { node, clientId, allocationId: undefined, needsInstall: false };
      const allocationId = allocations.find((one) => one.clientId === clientId)?.id;
      // A sidecar that has only stopped, as in an update, leaves a pin and an allocation. A reused name has only the pin.
      return {
        node,
        clientId,
        allocationId,
        needsInstall: !isUnattended && (!isPinned(node) || allocationId === undefined),
      };
    });
  }

  /** Returns true if a notice can be due before the next search has ended. */
  #hasLongWait(): boolean {
    return this.#waits.some(
      ({ sinceMonoMs }) => sinceMonoMs + NOTICE_AFTER_MS <= this.#nextSearchAtMs + QUERY_INTERVAL_MS,
    );
  }
}

/** A client of another Consul datacenter only shares its name with a member of this one. */
function needsSidecar(client: ClientDetails, datacenter: string, scope: InstallScope): boolean {
  if (!client.isReady || !client.isEligible || client.consulDatacenter !== datacenter) return false;
  if (reasonOutOfScope(client, scope) !== undefined) return false;
  const obstacle = obstacleOf(client, datacenter, scope);
  return obstacle === undefined || isNewObstacle(client, obstacle.code, scope);
}

function noticeOf(kind: NoticeKind, waits: readonly Wait[]): SignedNotice[] {
  const [oldest] = waits;
  if (oldest === undefined) return [];
  const reason = shortId(oldest.allocationId ?? "");
  return [{ kind, sinceMs: oldest.sinceMs, reason, ...firstNamesOf(waits.map(({ node }) => node)) }];
}
