/**
 * Keeps the list of the targets' hosts that have no sidecar, for one term of the placement leader. In each round of the
 * ranks, the keeper reads the list, tells each policy what is measured of its instances, and stores what has changed.
 */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi, MemberStatus } from "../../../agents/consul/api.js";
import { handshakesByHost, type SignedHandshakes } from "../../../beacon/diagnosis/summary/watched-hosts.js";
import { groupBy } from "../../../base/group-by.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { handshakeStatusOf, MAX_TARGET_HOSTS } from "../../../beacon/records/codecs/handshake-codec.js";
import { compareStrings, NAME_RULE, sanitizeText } from "../../../base/fields.js";
import { selectedInstances } from "../../../policy/evaluate/target-ends.js";
import { isDnsName, parseSelector } from "../../../policy/file/service-selector.js";
import { type HostList, readTargetHosts, type TargetHost, targetHostsKey } from "../../../sidecar/view/target-hosts.js";
import type { Instance, Instances, Measurement } from "../../placement/targets/instance.js";
import { MAX_HOSTS_PER_SERVICE } from "../../placement/targets/ways/measured.js";
import { HostLocator } from "./host-locator.js";
import { chooseMeasurers, type MeasuringView } from "./measurers.js";

/** Consul can call a starved agent failed for a moment. */
const DOWN_AFTER_MS = 30_000;
/** How long a host can be without an instance until its tests pause, and until its location is dropped. */
const UNUSED_MS = { paused: 25_000, dropped: 600_000 };
const RENEW_AFTER_MS = 3_600_000;

/** `atMs` is monotonic time, and `nowMs` is Unix time. */
type HostView = MeasuringView & { atMs: number; nowMs: number };

export interface HostRound {
  /** Lists the instances' hosts, and returns the instances with their measurements. Rejects with ConsulError. */
  measure(instances: Instances): Promise<Instances>;
  /** Rejects with ConsulError. */
  store(): Promise<void>;
}

interface Host {
  entry: TargetHost;
  locator: HostLocator;
  measurement: Measurement;
  /** The monotonic times of the last rounds in which the host had an instance, and one that a policy selected. */
  usedAtMs: number;
  selectedAtMs?: number;
  isInMaintenance?: boolean | undefined;
  failedSinceMs?: number | undefined;
}

export class HostKeeper {
  /** The hosts by node ID, including those for which the list has no room. */
  readonly #hosts = new Map<string, Host>();
  #stored: HostList | undefined;
  #hasRead = false;

  constructor(
    private readonly consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete" | "members">,
    private readonly stillLeads: (signal: AbortSignal) => Promise<boolean>,
  ) {}

  /** Rejects with ConsulError. */
  async beginRound(datacenter: string, view: HostView, signal: AbortSignal): Promise<HostRound> {
    if (!this.#hasRead || this.#hosts.size > 0) await this.#read(datacenter, view, signal);
    const measurers = chooseMeasurers(view, this.#stored?.measurers ?? []);
    const names = measurers.sites.flatMap((site) => site.measurers).sort();
    const reports = handshakesByHost(view.nodes);
    const ids = new Map(
      view.nodes.filter(({ trust, id }) => trust === "no-sidecar" && id).map(({ name, id }) => [name, id]),
    );
    this.#dropOutdated(view);
    for (const { node, nodeId, isPaused } of this.#stored?.hosts ?? []) {
      const host = this.#hosts.get(nodeId);
      if (host && (!isPaused || host.locator.location))
        host.measurement = host.locator.update(reports.get(node) ?? [], measurers, view.atMs);
    }
    let members: ReadonlyMap<string, MemberStatus> | undefined;
    const readMembers = async () =>
      (members ??= new Map((await this.consul.members({ signal })).map(({ name, status }) => [name, status])));
    return {
      measure: async (instances) => {
        if (![...instances.values()].flat().some(({ node }) => ids.has(node))) return instances;
        // A node of the catalog need not have an agent.
        const agents = await readMembers();
        const idOf = (node: string) => (agents.has(node) && NAME_RULE.test(node) ? ids.get(node) : undefined);
        return new Map(
          [...instances.keys()].map((selector) => [selector, this.#measure(selector, instances, idOf, view.atMs)]),
        );
      },
      store: async () => {
        const hosts = this.#chooseHosts(view.atMs);
        for (const host of hosts) {
          const hasFailed = (await readMembers()).get(host.entry.node) === "failed";
          host.failedSinceMs = hasFailed ? (host.failedSinceMs ?? view.nowMs) : undefined;
          host.entry = entryOf(host, names, reports.get(host.entry.node) ?? [], view);
        }
        const entries = hosts.map(({ entry }) => entry).sort((a, b) => compareStrings(a.node, b.node));
        await this.#write(datacenter, { writtenAtMs: view.nowMs, measurers: names, hosts: entries }, signal);
      },
    };
  }

  /** Makes the round's `store` delete the list. */
  forget(): void {
    this.#hosts.clear();
  }

  async #read(datacenter: string, { nowMs, atMs }: HostView, signal: AbortSignal): Promise<void> {
    this.#stored = await readTargetHosts(this.consul, datacenter, nowMs, { signal });
    for (const entry of this.#hasRead ? [] : (this.#stored?.hosts ?? [])) this.#add(entry, atMs);
    this.#hasRead = true;
  }

  /** A host that is missing from the catalog stays for a while, because its agent may only be restarting. */
  #dropOutdated({ nodes, atMs }: HostView): void {
    for (const [id, { entry, usedAtMs }] of this.#hosts) {
      const now = nodes.find(({ name }) => name === entry.node);
      const isReplaced = now !== undefined && (now.id !== id || now.trust !== "no-sidecar");
      if (isReplaced || atMs - usedAtMs > UNUSED_MS.dropped) this.#hosts.delete(id);
    }
  }

  #add(entry: TargetHost, atMs: number): Host {
    const host: Host = {
      entry,
      locator: new HostLocator(entry.location),
      measurement: { state: "locating" },
      usedAtMs: atMs,
      isInMaintenance: entry.isPaused,
      failedSinceMs: entry.down?.sinceMs,
    };
    this.#hosts.set(entry.nodeId, host);
    return host;
  }

  #measure(
    selector: string,
    instances: Instances,
    idOf: (node: string) => string | undefined,
    atMs: number,
  ): Instance[] {
    const service = sanitizeText(parseSelector(selector).service);
    const selected = new Set(selectedInstances(selector, instances).flatMap(({ node }) => idOf(node) ?? []));
    return (instances.get(selector) ?? []).map((instance) => {
      const { node, unusable } = instance;
      const nodeId = isDnsName(selector) ? undefined : idOf(node);
      if (nodeId === undefined) return instance;
      const host = this.#hosts.get(nodeId) ?? this.#add({ node, nodeId, service, reachedBy: [] }, atMs);
      // A host with several instances is named after the first, and is watched unless all are in maintenance.
      const isFirst = host.usedAtMs < atMs;
      if (isFirst) host.entry = { ...host.entry, node, service };
      host.isInMaintenance = unusable === "maintenance" && (isFirst || host.isInMaintenance !== false);
      host.usedAtMs = atMs;
      if (selected.has(nodeId)) host.selectedAtMs = atMs;
      // If only some of the hosts were located, only their zones would count as near. So none is located.
      const isSample = selected.size > MAX_HOSTS_PER_SERVICE && host.measurement.state !== "unlisted";
      return { ...instance, measurement: isSample ? { state: "failed", reason: "too-many" } : host.measurement };
    });
  }

  /** Primaries come first. A listed host that has failed keeps its place, or its death would go unreported. */
  #chooseHosts(atMs: number): Host[] {
    const listed = new Set(this.#stored?.hosts.map(({ nodeId }) => nodeId));
    const priority = ({ entry, usedAtMs, selectedAtMs, failedSinceMs }: Host): number => {
      if (atMs - usedAtMs > UNUSED_MS.paused) return 0;
      const isPrimary =
        selectedAtMs !== undefined && (atMs - selectedAtMs < UNUSED_MS.paused || failedSinceMs !== undefined);
      return 1 + Number(listed.has(entry.nodeId)) + 2 * Number(isPrimary);
    };
    const byPriority = (a: Host, b: Host) => priority(b) - priority(a);
    const chosen = groupBy([...this.#hosts.values()].sort(byPriority), ({ entry }) => entry.service)
      .flatMap((ofService) => ofService.slice(0, MAX_HOSTS_PER_SERVICE))
      .sort(byPriority)
      .slice(0, MAX_TARGET_HOSTS);
    for (const host of this.#hosts.values()) if (!chosen.includes(host)) host.measurement = { state: "unlisted" };
    return chosen;
  }

  async #write(datacenter: string, list: HostList, signal: AbortSignal): Promise<void> {
    const stored = this.#stored;
    const next = list.hosts.length === 0 ? undefined : list;
    const isCurrent = stored === undefined || list.writtenAtMs - stored.writtenAtMs < RENEW_AFTER_MS;
    if (isCurrent && isDeepStrictEqual([stored?.measurers, stored?.hosts], [next?.measurers, next?.hosts])) return;
    if (!(await this.stillLeads(signal))) return;
    if (next === undefined) await this.consul.kvDelete(targetHostsKey(datacenter), { signal });
    else await this.consul.kvPut(targetHostsKey(datacenter), JSON.stringify(next), { signal });
    this.#stored = next;
  }
}

function entryOf(
  host: Host,
  measurers: readonly string[],
  reports: readonly SignedHandshakes[],
  { atMs, nowMs }: HostView,
): TargetHost {
  const { node, nodeId, service, reachedBy } = host.entry;
  const { failedSinceMs: sinceMs = nowMs } = host;
  const isPaused = host.isInMaintenance || atMs - host.usedAtMs > UNUSED_MS.paused || undefined;
  const statuses = reports.map(handshakeStatusOf);
  const isOnlyAgent = statuses.includes("good") && !statuses.includes("no-answer");
  return omitUndefined({
    node,
    nodeId,
    service,
    reachedBy: measurers.filter(
      (name) => reachedBy.includes(name) || reports.some(({ signer, sent }) => signer === name && sent > 0),
    ),
    location: host.locator.location,
    isPaused,
    down: !isPaused && nowMs - sinceMs >= DOWN_AFTER_MS ? { sinceMs, isOnlyAgent } : undefined,
  });
}
