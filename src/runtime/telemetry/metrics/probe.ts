/** Declares the metrics of sidecar/probe/: the probes that this node sends and replies to, and their results. */
import type { Registry } from "prom-client";
import type { ZoneLinks } from "../../../beacon/quality/zones/zone-links.js";
import { metricFactories } from "../metric-factories.js";

/** The reflector (stamp/reflector.ts) drops a probe for one of these reasons. A test keeps the two lists equal. */
const REFLECTOR_DROP_REASONS = ["short", "long", "bad-hmac", "malformed", "unknown-peer", "replay", "rate"] as const;

export interface LinkSample {
  /** The peer is identified by its node name. */
  peer: string;
  latencyS?: number;
  /** `lostTo` and `lostFrom` are the packet loss ratios, from 0 to 1, on the way to the peer and back. */
  lostTo: number;
  lostFrom: number;
}

export function createProbeMetrics(registry: Registry) {
  const { counter, countBy, gauge, gaugeBy, histogram, scraped } = metricFactories(registry);
  const linkLatency = gaugeBy(
    "hypercore_ibrl_link_latency_seconds",
    "Median round-trip time from this node to each peer. A peer that replied to no probe has no sample.",
    "peer",
  );
  const linkLoss = gaugeBy(
    "hypercore_ibrl_link_loss_ratio",
    'Packet loss between this node and each peer, from 0 to 1. The label direction is "to" for packets to the ' +
      'peer, and "from" for packets from the peer.',
    "peer",
    "direction",
  );
  let zoneLinks = (): readonly ZoneLinks[] => [];
  const zoneGauge = (name: string, help: string, valueOf: (pair: ZoneLinks) => number | undefined) =>
    scraped(name, help, ["zone", "peer_zone"], function () {
      this.reset();
      for (const pair of zoneLinks()) {
        const value = valueOf(pair);
        if (value !== undefined) this.set({ zone: pair.zone ?? "none", peer_zone: pair.peerZone ?? "none" }, value);
      }
    });
  zoneGauge(
    "hypercore_ibrl_zone_latency_seconds",
    "Median round-trip time from this node to its peers in each zone. The zone of a node without one is none.",
    ({ latencyUs }) => latencyUs && latencyUs.median / 1e6,
  );
  zoneGauge(
    "hypercore_ibrl_zone_loss_ratio",
    "Median round-trip loss of this node's links to each zone, from 0 to 1.",
    ({ lossRatio }) => lossRatio?.median,
  );

  return {
    probeRtt: histogram(
      "hypercore_ibrl_probe_rtt_seconds",
      "Round-trip times of this node's probes, excluding the time that the peer took to reply.",
    ),
    hostDelay: histogram(
      "hypercore_ibrl_host_delay_seconds",
      "Time that the peers' probes waited for this sidecar after the kernel had received them. It is not part of " +
        "the latency. Without kernel timestamps, nothing is counted.",
    ),
    coordinateError: histogram(
      "hypercore_ibrl_coordinate_error_seconds",
      "Difference between a link's measured round-trip time and the estimate from Consul's network coordinates.",
    ),
    probesSent: counter(
      "hypercore_ibrl_probes_sent_total",
      "Probes that this node sent. A probe is counted when its reply arrives or its timeout passes.",
    ),
    scanBytes: counter(
      "hypercore_ibrl_scan_sent_bytes_total",
      "Bytes that this node sent in link scans, including IP headers.",
    ),
    probesLost: counter(
      "hypercore_ibrl_probes_lost_total",
      "Probes from this node that got no reply before their timeout.",
    ),
    probesDiscarded: counter(
      "hypercore_ibrl_probes_discarded_total",
      "Probe replies without a usable round-trip time, such as the first from a peer, or the one after a lost reply.",
    ),
    probeDuplicates: counter(
      "hypercore_ibrl_probe_duplicates_total",
      "Duplicate replies to this node's probes. The first reply to a probe is not counted.",
    ),
    probeReordered: counter(
      "hypercore_ibrl_probe_reordered_total",
      "Probe replies that arrived out of order, after the reply to a later probe.",
    ),
    reflectorAnswered: counter(
      "hypercore_ibrl_reflector_answered_total",
      "Probes from other nodes that this node replied to.",
    ),
    /**
     * This counter accepts any reason. One that is not in REFLECTOR_DROP_REASONS is not exported until its first drop.
     */
    reflectorDropped: countBy<string>(
      "hypercore_ibrl_reflector_dropped_total",
      "Incoming probes that this node dropped without a reply, by reason.",
      "reason",
      REFLECTOR_DROP_REASONS,
    ),
    proberRestarts: counter(
      "hypercore_ibrl_prober_restarts_total",
      "Number of times that the sidecar restarted its probe thread after the thread had failed.",
    ),
    jitter: gauge(
      "hypercore_ibrl_jitter_seconds",
      "This node's self-reported jitter (RFC 3550), which is the median of the jitter to its peers.",
    ),
    lossRatio: gauge(
      "hypercore_ibrl_loss_ratio",
      "This node's self-reported packet loss, from 0 to 1. Loss on a single link does not count. There is no " +
        "sample until the loss has been measured.",
    ),
    /** Replaces the latency and loss samples of all links, so that former peers disappear. */
    setLinks: (links: readonly LinkSample[]) => {
      linkLatency.reset();
      linkLoss.reset();
      for (const { peer, latencyS, lostTo, lostFrom } of links) {
        if (latencyS !== undefined) linkLatency.set({ peer }, latencyS);
        linkLoss.set({ peer, direction: "to" }, lostTo);
        linkLoss.set({ peer, direction: "from" }, lostFrom);
      }
    },
    /** Sets the function from which each scrape reads this node's links by zone. */
    setZoneSource: (source: () => readonly ZoneLinks[]) => void (zoneLinks = source),
    probePeers: gauge(
      "hypercore_ibrl_probe_peers",
      "Number of peers that this node probes, not counting nodes that are down.",
    ),
    probePeersAnswering: gauge(
      "hypercore_ibrl_probe_peers_answering",
      "Number of peers that currently reply to this node's probes.",
    ),
  };
}
