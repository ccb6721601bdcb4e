/** Lets a few sidecars check the placement leader, and the clients without a sidecar. README.md has the reasons. */
import type { Member } from "../../agents/consul/api.js";
import { groupBy } from "../../base/group-by.js";
import {
  firstNamesOf,
  MAX_EVICTING_JOBS,
  MAX_KINDS,
  type SignedNotice,
  type WatchdogState,
} from "../../beacon/records/codecs/watchdog-codec.js";
import { sanitizeText } from "../../base/fields.js";
import type { Self } from "../../sidecar/self/self.js";
import type { PeerRecords } from "../../sidecar/watch/peer-records.js";
import type { LostSidecar, StoppedSidecars } from "../placement/install/stopped-sidecars.js";
import type { IneligibleClients } from "./ineligible-clients.js";
import type { LeaderWatch } from "./leader-watch.js";
import type { NewClients } from "./new-clients.js";

/** Only so many sidecars check, so the load does not grow with the cluster. Some of them can be dead or too old. */
const WATCHERS = 5;
const INTERVAL_MS = { withPlacement: 10_000, without: 30_000 };

export interface WatchdogDeps {
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes" | "members" | "isAlive">;
  leader: LeaderWatch;
  stopped: Pick<StoppedSidecars, "evicted" | "lost" | "update">;
  newClients: NewClients;
  ineligibleClients: IneligibleClients;
  certificateNotice: (signal: AbortSignal) => Promise<SignedNotice | undefined>;
}

export class Watchdog {
  #certificateNotice: SignedNotice | undefined;

  constructor(private readonly deps: WatchdogDeps) {}

  get intervalMs(): number {
    return INTERVAL_MS[this.deps.leader.isLockUnused ? "without" : "withPlacement"];
  }

  stateFields(): WatchdogState {
    const { leader, stopped, newClients } = this.deps;
    const ineligibleClients = this.deps.ineligibleClients.reports;
    const notices = leader.notices.concat(newClients.notices, lostNotice(stopped.lost), this.#certificateNotice ?? []);
    const byJob = groupBy(stopped.evicted, ({ job }) => job)
      .map((group) => ({ job: sanitizeText(group[0].job), ...firstNamesOf(group.map(({ node }) => node).sort()) }))
      .sort((a, b) => a.job.localeCompare(b.job));
    return {
      ...leader.report,
      ...(newClients.names.length > 0 && { newClients: firstNamesOf(newClients.names) }),
      ...(notices.length > 0 && { notices: notices.slice(0, MAX_KINDS) }),
      ...(byJob.length > 0 && { evictions: byJob.slice(0, MAX_EVICTING_JOBS) }),
      ...(ineligibleClients.length > 0 && { ineligibleClients }),
    };
  }

  /** Checks the leader and the certificates. Rejects with ConsulError. */
  async check(signal: AbortSignal): Promise<void> {
    const { self, leader, certificateNotice } = this.deps;
    const { nodeRef } = self;
    const isWatcher = nodeRef !== undefined && this.#isWatcher(nodeRef.node);
    this.#certificateNotice = isWatcher ? await certificateNotice(signal) : undefined;
    if (!isWatcher) return leader.forget();
    await leader.check(nodeRef.datacenter, signal);
  }

  /** Checks for stopped sidecars, and new and ineligible clients. Rejects with ConsulError, NomadError or LedgerError. */
  async checkClients(signal: AbortSignal): Promise<void> {
    const { self, peerRecords, stopped, newClients, ineligibleClients } = this.deps;
    const { nodeRef } = self;
    if (nodeRef === undefined) return;
    const members = this.#isWatcher(nodeRef.node) ? this.#aliveWithoutSidecar() : [];
    const names = new Set(members.map(({ name }) => name));
    await stopped.update(nodeRef.datacenter, names, signal);
    const explained = new Set([...stopped.evicted, ...stopped.lost].map(({ node }) => node));
    const unexplained = members.filter(({ name }) => !explained.has(name));
    const sidecars = [...(peerRecords.nodes?.keys() ?? [])].filter((node) => peerRecords.isAlive(node)).length;
    await newClients.update(nodeRef.datacenter, unexplained, sidecars, signal);
    await ineligibleClients.update(nodeRef.datacenter, names, signal);
  }

  #aliveWithoutSidecar(): Member[] {
    const { peerRecords } = this.deps;
    return peerRecords.members.filter(
      ({ name, status }) => status === "alive" && peerRecords.nodes?.has(name) === false,
    );
  }

  /** The watchers are the live sidecars with the lowest key IDs. Names would choose nodes of one kind or rack. */
  #isWatcher(ownName: string): boolean {
    const { peerRecords } = this.deps;
    const own = peerRecords.nodes?.get(ownName);
    if (own === undefined) return false;
    const lower = [...(peerRecords.nodes ?? [])].filter(
      ([node, { keyId }]) => keyId < own.keyId && peerRecords.isAlive(node),
    );
    return lower.length < WATCHERS;
  }
}

function lostNotice(lost: readonly LostSidecar[]): SignedNotice[] {
  const [oldest] = lost;
  if (oldest === undefined) return [];
  return [{ kind: "sidecar-lost", sinceMs: oldest.sinceMs, reason: "", ...firstNamesOf(lost.map(({ node }) => node)) }];
}
