/** Computes the metrics on link faults and on the cluster's health when Prometheus scrapes them. */
import { type CurrentHealth, currentHealthOf } from "../../beacon/diagnosis/verdict.js";
import type { Clock } from "../../runtime/clock.js";
import type { Probe } from "../probe/create.js";
import type { ClusterView } from "./cluster-view.js";
import type { OwnDiagnosis } from "./own-diagnosis.js";

/**
 * The cluster's health is cached for this time multiplied by the number of nodes, because computing it is costly in a
 * large cluster.
 */
const CACHE_TTL_PER_NODE_MS = 30;

export interface HealthMetricsDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  probe: Pick<Probe, "linkReports">;
  view: Pick<ClusterView, "peek" | "outages" | "cache">;
  diagnosis: Pick<OwnDiagnosis, "current">;
}

export class HealthMetrics {
  #cached: { untilMs: number; verdict: CurrentHealth } | undefined;

  constructor(private readonly deps: HealthMetricsDeps) {}

  /** Returns the open faults of each link of this node that has been checked for faults. */
  links() {
    return this.deps.probe.linkReports().flatMap(({ peer, faults }) => {
      if (faults === undefined) return [];
      return [{ peer, found: faults.filter(({ untilMs }) => untilMs === undefined).map(({ what }) => what) }];
    });
  }

  /** Counts the bad nodes and links of the cluster. Returns undefined while the cluster watch is not running. */
  async cluster() {
    const verdict = await this.#clusterHealthIfWatched();
    if (verdict === undefined) return undefined;
    return {
      "hosts-down": verdict.missed.length,
      "hosts-bad": verdict.suspects.length,
      "links-bad": verdict.bad.length,
    };
  }

  /**
   * Returns the diagnosed faults of the whole cluster while the cluster watch runs. Otherwise it returns those of this
   * node, unless an operator has marked them as known.
   */
  async findings() {
    const verdict = await this.#clusterHealthIfWatched();
    if (verdict !== undefined) return verdict.findings;
    const own = this.deps.diagnosis.current;
    return own?.isKnown === false ? own.findings : [];
  }

  /** A scrape does not start the cluster watch, or else every scraped sidecar would watch all the time. */
  async #clusterHealthIfWatched(): Promise<CurrentHealth | undefined> {
    const { clock, view } = this.deps;
    if (this.#cached !== undefined && clock.monoMs() < this.#cached.untilMs) return this.#cached.verdict;
    const nodes = await view.peek();
    if (nodes === undefined) return undefined;
    const nowMs = clock.nowMs();
    const verdict = currentHealthOf({ nodes, silent: view.outages(), nowMs, links: view.cache.links(nodes, nowMs) });
    this.#cached = { untilMs: clock.monoMs() + nodes.length * CACHE_TTL_PER_NODE_MS, verdict };
    return verdict;
  }
}
