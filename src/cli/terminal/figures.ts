/**
 * Converts a node's values to display units (ms, dollars) for views, sorting and filters. An unknown value is
 * undefined, never 0. An untrusted node has no values, except in open mode, where all nodes are shown as unverified.
 */
import {
  beaconWithMeasuredBandwidth,
  hasVisibleValues,
  effectiveNetworkValues,
  type NodeView,
} from "../../beacon/trust/node-view.js";
import { internetPriceByTariff, knownPrice } from "../../beacon/records/prices.js";
import { bandwidthKbit, freeBandwidthKbit, type LatencySource } from "../../beacon/records/record.js";

export type NodeDisplayValues = ReturnType<typeof nodeDisplayValues>;

export function nodeDisplayValues(view: NodeView) {
  const seen: Partial<NodeView> = hasVisibleValues(view.trust) ? view : {};
  const { beacon, capacity } = seen;
  const [record, state] = [beacon?.record, seen.state?.record];
  const { source, ...network } = effectiveNetworkValues(seen);
  const latencySource: LatencySource = source === "estimated" ? "estimated" : "measured";
  const isSelfReported = source === "own" && Object.keys(network).length > 0;
  const bandwidth = beaconWithMeasuredBandwidth(seen);
  const limitKbit = bandwidthKbit(bandwidth);
  const limitSource = capacity === undefined ? ("declared" as const) : ("measured" as const);
  return {
    beaconId: beacon?.beaconId,
    /** The whole key is given in lower-case hex. */
    publicKey: beacon?.key.hex,
    latencyMs: divideIfKnown(network.latencyUs, 1_000),
    latencySource: network.latencyUs === undefined ? undefined : latencySource,
    zone: state?.zone,
    /** The latency to the other nodes of the same zone. */
    zoneLatencyMs: divideIfKnown(network.zoneLatencyUs, 1_000),
    /** Says who measured latency, jitter and loss: other nodes, only the node itself, or nobody (undefined). */
    measuredBy: source === "links" ? ("others" as const) : isSelfReported ? ("itself" as const) : undefined,
    jitterMs: divideIfKnown(network.jitterUs, 1_000),
    /** How long packets waited for the node's sidecar, as the node reports it. */
    hostDelay: state?.hostDelay && { ms: state.hostDelay.p50Us / 1_000, p95Ms: state.hostDelay.p95Us / 1_000 },
    /** The ratio ranges from 0 to 1. */
    lossRatio: network.lossRatio,
    queueDepth: record?.queueDepth,
    /** The price is in US dollars per 10^9 bytes. */
    pricePerGb: divideIfKnown(record?.priceMicroUsdPerGb, 1_000_000),
    /** The price if an operator configured it, and undefined if it is the default. */
    setPricePerGb: divideIfKnown(knownPrice(record), 1_000_000),
    internetPricePerGb: divideIfKnown(internetPriceByTariff(seen), 1_000_000),
    /** The score ranges from 0 to 1 and is computed from other nodes' observations. */
    reputation: beacon === undefined ? undefined : view.reputation?.score,
    uptime: beacon === undefined ? undefined : view.uptime,
    /** The self-reported score, from 0 to 1. */
    declaredReputation: record?.declaredReputation,
    /** Describes outgoing bandwidth in Mbit/s. Free bandwidth is neither in use nor reserved. */
    bandwidth: {
      limitMbit: divideIfKnown(limitKbit, 1_000),
      /** Says whether other nodes measured the limit or the node's operator declared it. */
      limitSource: limitKbit === undefined ? undefined : limitSource,
      testers: capacity?.testers ?? 0,
      /** True if the tests did not saturate the link, so the limit is a lower bound. */
      atLeast: capacity?.isAtLeast === true && capacity.kbit === limitKbit,
      usedMbit: divideIfKnown(bandwidth.bandwidthUsedKbit, 1_000),
      promisedMbit: divideIfKnown(bandwidth.bandwidthPromisedKbit, 1_000),
      freeMbit: divideIfKnown(freeBandwidthKbit(bandwidth), 1_000),
    },
    capabilities: record?.capabilities,
    workloads: state?.workloads,
    policy: state?.policy,
    /** The sidecar's version is undefined if the node has no state record. */
    version: state?.version,
    /** The beacon's age is negative if the node's clock is slightly ahead. */
    ageMs: beacon?.ageMs,
  };
}

function divideIfKnown(value: number | undefined, divisor: number): number | undefined {
  return value === undefined ? undefined : value / divisor;
}
