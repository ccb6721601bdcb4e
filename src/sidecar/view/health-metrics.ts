/** Computes the metrics on link faults and on the cluster's health when Prometheus scrapes them. */
import type { Finding } from "../../beacon/diagnosis/findings.js";
import type { SilencedFinding } from "../../beacon/diagnosis/silences/matching.js";
import {
  clusterHealthOf,
  type ClusterHealthInputs,
  type CurrentHealth,
  currentHealthOf,
} from "../../beacon/diagnosis/verdict.js";
import type { Silence } from "../../beacon/silence.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import type { Probe } from "../probe/create.js";
import type { PeerRecords } from "../watch/peer-records.js";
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
  peerRecords: Pick<PeerRecords, "isAlive" | "members">;
}

interface CachedHealth {
  untilMs: number;
  nodes: readonly NodeView[];
  verdict: CurrentHealth;
  /** This health heeds no silence, so that the counts do not change with one. */
  counted: CurrentHealth;
}

export class HealthMetrics {
  #cached: CachedHealth | undefined;

  constructor(private readonly deps: HealthMetricsDeps) {}

  /** Returns the open faults of each link of this node that has been checked for faults. */
  links() {
    return this.deps.probe.linkReports().flatMap(({ peer, faults }) => {
      if (faults === undefined) return [];
      return [{ peer, found: faults.filter(({ untilMs }) => untilMs === undefined).map(({ what }) => what) }];
    });
  }

  /** Returns the silenced or accepted faults of this node's links. */
  silencedLinks() {
    const { node, silencedIssues = [] } = this.deps.diagnosis.current ?? {};
    return silencedIssues.map(({ from, to, kind }) => ({ peer: from.name === node ? to.name : from.name, kind }));
  }

  /**
   * Counts the bad nodes and links of the cluster, also the silenced ones. Returns undefined while the cluster watch is
   * not running.
   */
  async cluster() {
    const { counted } = (await this.#clusterHealthIfWatched()) ?? {};
    if (counted === undefined) return undefined;
    return {
      "hosts-down": counted.missed.length,
      "hosts-bad": counted.suspects.length,
      "links-bad": counted.bad.length,
    };
  }

  /** The alerts tell from these samples whether a sidecar has stopped, or its node has died or left. */
  async members() {
    const { nodes = [] } = (await this.#clusterHealthIfWatched()) ?? {};
    return nodes
      .filter(({ trust, fault }) => trust !== "federated" && fault?.what !== "removed")
      .map(({ name, alive }) => ({ node: name, isUp: alive !== false && this.deps.peerRecords.isAlive(name) }));
  }

  /**
   * Returns the diagnosed faults of the whole cluster while the cluster watch runs, and otherwise those of this node.
   * Those that a `known` key covers are left out.
   */
  async findings(): Promise<Finding[]> {
    const { loud, silenced } = await this.#sortedFindings();
    // A node whose agent alone is down has no finding of its own.
    return [...loud, ...silenced.filter(({ lost }) => lost?.what !== "agent-down" || lost.cause !== undefined)];
  }

  /** A finding's node is left out if it has another finding with the same labels, whose alert must fire. */
  async silencedFindings(): Promise<SilencedFinding[]> {
    const { loud, silenced } = await this.#sortedFindings();
    const labelsOf = ({ kind, scope, level }: Finding, node: string): string => [kind, scope, level, node].join();
    const taken = new Set(loud.flatMap((finding) => finding.nodes.map((node) => labelsOf(finding, node))));
    return silenced.flatMap((finding) => {
      const nodes = finding.nodes.filter((node) => !taken.has(labelsOf(finding, node)));
      return nodes.length === 0 && finding.scope !== "cluster" ? [] : { ...finding, nodes };
    });
  }

  async #sortedFindings(): Promise<{ loud: Finding[]; silenced: SilencedFinding[] }> {
    const { verdict } = (await this.#clusterHealthIfWatched()) ?? {};
    const { findings = [], silenced = [] } = verdict ?? this.deps.diagnosis.current ?? {};
    // A node's own findings include those that are silenced but not accepted.
    const keyOf = ({ kind, scope, nodes }: Finding): string => [kind, scope, nodes].join();
    const covered = new Set(silenced.map(keyOf));
    return {
      loud: findings.filter((finding) => !covered.has(keyOf(finding))),
      silenced: silenced.filter(({ silence }) => !isKnownKey(silence)),
    };
  }

  /** A scrape does not start the cluster watch, or else every scraped sidecar would watch all the time. */
  async #clusterHealthIfWatched(): Promise<CachedHealth | undefined> {
    const { clock, view } = this.deps;
    if (this.#cached !== undefined && clock.monoMs() < this.#cached.untilMs) return this.#cached;
    const nodes = await view.peek();
    if (nodes === undefined) return undefined;
    const nowMs = clock.nowMs();
    const judged = this.#isIsolated()
      ? nodes.filter(({ alive }) => alive)
      : nodes.filter((node) => !this.#isSilentOnlyHere(node));
    const inputs = { nodes: judged, silent: view.outages(), nowMs, links: view.cache.links(nodes, nowMs) };
    const verdict = healthOf(inputs);
    const counted = verdict.silenced.every(({ silence }) => isKnownKey(silence))
      ? verdict
      : healthOf({ heeds: isKnownKey, ...inputs });
    return (this.#cached = { untilMs: clock.monoMs() + nodes.length * CACHE_TTL_PER_NODE_MS, nodes, verdict, counted });
  }

  /** A node that has lost Consul and all other members is more likely at fault than all of them, so it blames none. */
  #isIsolated(): boolean {
    const { view, peerRecords } = this.deps;
    const hasLostConsul = view.outages().some(({ source }) => source !== "this-host");
    return hasLostConsul && peerRecords.members.filter(({ status }) => status === "alive").length === 1;
  }

  /**
   * Without Consul's servers, the view calls a node unresponsive on the word of this sidecar's probes, although one
   * fault of this host can cause both. The status line says so, but an alert fires on any sidecar's sample. Gossip needs
   * no server and asks other members before it fails a node, so the metrics wait for it.
   */
  #isSilentOnlyHere({ name, alive, fault }: NodeView): boolean {
    return alive === undefined && fault?.what === "no-answer" && this.deps.peerRecords.isAlive(name);
  }
}

function isKnownKey({ mode }: Silence): boolean {
  return mode === "known";
}

/** The history is costly, but only it tells the last links of a repaired node from faults of their own. */
function healthOf(inputs: ClusterHealthInputs): CurrentHealth {
  const current = currentHealthOf(inputs);
  return current.findings.some(({ scope }) => scope === "link") ? clusterHealthOf(inputs) : current;
}
