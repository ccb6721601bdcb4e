/** Says of each unresponsive node which zone it has failed with, and which policy's target it runs. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { LostZone } from "../../../beacon/diagnosis/causes/lost-zones.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import { isNodeOutage } from "../../../beacon/incidents/incident.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Clock } from "../../../runtime/clock.js";
import { readTargetHosts } from "../../../sidecar/view/target-hosts.js";
import { leaderLockKey } from "../../placement/leader/leader-lock.js";
import { parseRankStatuses } from "../../steering/ranks/rank-status.js";

export interface OutageLabelsDeps {
  consul: Pick<ConsulApi, "kvGet">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** A host without a sidecar signs no zone, so the leader has located it: in a `zone`, or `near` some nodes. */
interface TargetHost {
  service: string;
  zone?: string | undefined;
  near?: readonly string[] | undefined;
  seenAtMs: number;
}

const READ_INTERVAL_MS = 30_000;
/** The leader drops a dead instance from its targets at once, which can be minutes before its host counts as down. */
const MEMORY_MS = 600_000;

export class OutageLabels {
  readonly #hosts = new Map<string, TargetHost>();
  #readAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: OutageLabelsDeps) {}

  /** Reads the leader's targets if that is due. Never rejects, because a label must not hold up an incident. */
  async refresh(datacenter: string, signal: AbortSignal): Promise<void> {
    const monoMs = this.deps.clock.monoMs();
    if (monoMs - this.#readAtMs < READ_INTERVAL_MS) return;
    this.#readAtMs = monoMs;
    for (const [node, { seenAtMs }] of this.#hosts) if (monoMs - seenAtMs > MEMORY_MS) this.#hosts.delete(node);
    for (const { node, ...host } of await this.#read(datacenter, signal).catch(() => []))
      this.#hosts.set(node, { ...this.#hosts.get(node), ...omitUndefined(host), seenAtMs: monoMs });
  }

  label(fault: Fault, lostZones: readonly LostZone[] = []): Fault {
    if (!isNodeOutage(fault)) return fault;
    const [node = ""] = fault.finding.nodes;
    const { service, zone, near = [] } = this.#hosts.get(node) ?? {};
    const lost = lostZones.find((one) => one.zone === zone || [node, ...near].some((name) => one.nodes.includes(name)));
    return { ...omitUndefined({ lostZone: lost?.zone, service }), ...fault };
  }

  async #read(datacenter: string, signal: AbortSignal) {
    const { consul, clock } = this.deps;
    const options = { consistency: "stale", signal } as const;
    const { value: lock } = await consul.kvGet(leaderLockKey(datacenter), options);
    const { hosts = [] } = (await readTargetHosts(consul, datacenter, clock.nowMs(), options)) ?? {};
    const targets = lock === null ? [] : parseRankStatuses(lock.value).flatMap((status) => status.targets ?? []);
    return [
      ...hosts.map(({ node, service, location }) => ({ node, service, near: location?.near })),
      ...targets.flatMap(({ selector, places }) =>
        places.map(({ node, host = node, zone }) => ({ node: host, service: parseSelector(selector).service, zone })),
      ),
    ];
  }
}
