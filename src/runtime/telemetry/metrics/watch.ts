/** Declares the metrics of sidecar/watch/: the records that this sidecar reads, their trust and their clocks. */
import type { Registry } from "prom-client";
import { REJECT_REASONS, type RejectReason } from "../../../beacon/records/rejection.js";
import { CONTRADICTION_KINDS } from "../../../beacon/trust/evidence.js";
import type { Carrier } from "../../../beacon/trust/registry.js";
import { TRUST_MODES, type TrustMode } from "../../../beacon/trust/trust-policy.js";
import { TRUST_STATES, type TrustState } from "../../../beacon/trust/trust-state.js";
import { keysOf, metricFactories } from "../metric-factories.js";

const BEACON_CARRIERS = keysOf<Carrier>({ meta: 0, kv: 0, event: 0, self: 0 });

const CLOCK_FAULT_SCOPES = ["own", "fleet", "peer"] as const;

export function createWatchMetrics(registry: Registry) {
  const { counter, countBy, gauge, gaugeBy } = metricFactories(registry);
  const recordsRejected = counter(
    "hypercore_ibrl_records_rejected_total",
    "Signed records that this sidecar rejected, by reject reason and by carrier, which is where the record " +
      "was read.",
    "reason",
    "carrier",
  );
  for (const reason of REJECT_REASONS)
    for (const carrier of BEACON_CARRIERS) recordsRejected.inc({ reason, carrier }, 0);
  const nodes = gaugeBy("hypercore_ibrl_nodes", "Number of nodes that this sidecar knows, by trust state.", "trust");
  const clockFaults = gaugeBy(
    "hypercore_ibrl_clock_faults",
    "Wrong clocks that this sidecar has detected. The sample own is 1 if this node's clock is wrong. The " +
      "sample fleet is 1 if most clocks in the cluster jumped together. The sample peer is the number of peers " +
      "with a wrong clock.",
    "whose",
  );
  const trustMode = gaugeBy(
    "hypercore_ibrl_trust_mode",
    "1 for the trust mode that this sidecar uses, and 0 for the other trust modes.",
    "mode",
  );

  return {
    recordAccepted: countBy(
      "hypercore_ibrl_records_accepted_total",
      "Signed records that this sidecar verified and accepted as a node's newest, by carrier, which is where " +
        "the record was read.",
      "carrier",
      BEACON_CARRIERS,
    ),
    recordRejected: (reason: RejectReason, carrier: Carrier) => recordsRejected.inc({ reason, carrier }),
    evidenceKept: countBy(
      "hypercore_ibrl_evidence_kept_total",
      "Contradictions between signed records that this sidecar stored as evidence, by kind of contradiction.",
      "kind",
      CONTRADICTION_KINDS,
    ),
    clockOffset: gauge(
      "hypercore_ibrl_clock_offset_seconds",
      "How far this node's clock is behind the median of its own and its peers' clocks. There is no sample if " +
        "the node has fewer than two peers.",
    ),
    clockFaults: (counts: Record<(typeof CLOCK_FAULT_SCOPES)[number], number>) => {
      for (const whose of CLOCK_FAULT_SCOPES) clockFaults.set({ whose }, counts[whose]);
    },
    setNodes: (counts: Partial<Record<TrustState, number>>) => {
      for (const trust of TRUST_STATES) if (trust !== "federated") nodes.set({ trust }, counts[trust] ?? 0);
    },
    /** Sets the number of nodes from other clusters of the federation. */
    setFederatedNodes: (count: number) => nodes.set({ trust: "federated" }, count),
    setTrustMode: (mode: TrustMode) => {
      for (const each of TRUST_MODES) trustMode.set({ mode: each }, each === mode ? 1 : 0);
    },
    allowListSerial: gauge(
      "hypercore_ibrl_allow_list_serial",
      "Serial number of the allow-list that this sidecar uses. There is no sample if it has no allow-list.",
    ),
    allowListExpiry: gauge(
      "hypercore_ibrl_allow_list_expiry_timestamp_seconds",
      "Unix time at which the current allow-list expires. There is no sample if the allow-list has no expiry " +
        "time.",
    ),
    rotationsFollowed: counter(
      "hypercore_ibrl_rotations_followed_total",
      "Key rotations of other nodes that this sidecar accepted.",
    ),
    registrySweeps: counter(
      "hypercore_ibrl_registry_sweeps_total",
      "Number of times that this sidecar checked its stored records for expired ones.",
    ),
    registryExpired: counter(
      "hypercore_ibrl_registry_expired_total",
      "Records of nodes that expired before this sidecar received a newer record.",
    ),
    registryForgotten: counter(
      "hypercore_ibrl_registry_forgotten_total",
      "Nodes that this sidecar removed from its list because their records had expired and Consul no longer " +
        "listed them.",
    ),
    eventsReceived: counter(
      "hypercore_ibrl_events_received_total",
      "Consul user events from IBRL sidecars that this sidecar read from its local agent. Each event is counted " +
        "once.",
    ),
    eventGaps: counter(
      "hypercore_ibrl_event_gaps_total",
      "Number of times that this sidecar missed Consul user events, because the local agent's API returns only " +
        "the latest 256.",
    ),
  };
}
