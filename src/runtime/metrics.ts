/**
 * Declares the Prometheus metrics of the sidecar's core. A gauge whose value is unknown has no sample, rather than 0.
 * Counters start at 0 for every label value, so that a rate exists from the first scrape. scripts/tables.mjs copies the
 * help texts into docs/reference/metrics.md.
 */
import type { Finding } from "../beacon/diagnosis/findings.js";
import { collectDefaultMetrics, Counter, Registry } from "prom-client";
import { ATTESTATION_TYPES, type AttestationType } from "../beacon/trust/attestation.js";
import { CONTRADICTIONS } from "../beacon/trust/evidence.js";
import type { LatencySource, LinkFault } from "../beacon/records/record.js";
import { LINK_FAULTS } from "../beacon/earlier-releases.js";
import type { Carrier } from "../beacon/trust/registry.js";
import { TRUST_STATES, type TrustState } from "../beacon/trust/trust-state.js";
import { REJECT_REASONS, type RejectReason } from "../beacon/records/rejection.js";
import { TRUST_MODES, type TrustMode } from "../beacon/trust/trust-policy.js";
import { ConsulError, type ConsulErrorCode } from "../agents/consul/api.js";
import { createAlwaysZeroMetrics } from "./earlier-releases.js";
import { keysOf, metricsIn } from "./metric-factories.js";

/**
 * The sidecar writes these to Consul: its TTL check, its service, its node record and pinned key in KV, and user
 * events.
 */
export const WRITE_TARGETS = ["check", "service", "kv", "pin", "event"] as const;
export type WriteTarget = (typeof WRITE_TARGETS)[number];

/**
 * These parts of the sidecar skip a faulty item, such as an entry in a Consul response, and continue with the others.
 */
const LEFT_OUT_PARTS = ["consul", "nomad", "run-records", "traffic-reports", "placement", "probes"] as const;
export type LeftOutPart = (typeof LEFT_OUT_PARTS)[number];

const CARRIERS = keysOf<Carrier>({ meta: 0, kv: 0, event: 0, self: 0 });
const LATENCY_SOURCES = keysOf<LatencySource>({ measured: 0, estimated: 0 });
const CONSUL_ERROR_CODES = keysOf<ConsulErrorCode>({
  unreachable: 0,
  timeout: 0,
  aborted: 0,
  permission: 0,
  "not-found": 0,
  "no-leader": 0,
  "rate-limited": 0,
  server: 0,
  "too-large": 0,
  rejected: 0,
  protocol: 0,
});

const CLOCK_OWNERS = ["own", "fleet", "peer"] as const;

/** The reflector (stamp/reflector.ts) drops a probe for one of these reasons. A test keeps the two lists equal. */
const REFLECTOR_DROP_REASONS = ["short", "long", "bad-hmac", "malformed", "unknown-peer", "replay", "rate"] as const;

/** The kernel reports these byte counts for one network interface. */
export interface InterfaceCounters {
  name: string;
  receiveBytes: number;
  transmitBytes: number;
}

export interface LinkSample {
  /** The peer is identified by its node name. */
  peer: string;
  latencyS?: number;
  /** `lostTo` and `lostFrom` are the packet loss ratios, from 0 to 1, on the way to the peer and back. */
  lostTo: number;
  lostFrom: number;
}

/** Each scrape calls these functions to get the current faults and findings. */
export interface FaultSources {
  /** Returns this node's links, each with the faults that this node currently reports for it. */
  links: () => { peer: string; found: readonly LinkFault["what"][] }[];
  /** Returns the counts of the status line, or undefined while this sidecar does not read the whole cluster. */
  cluster: () => Promise<Record<"hosts-down" | "hosts-bad" | "links-bad", number> | undefined>;
  findings: () => Promise<readonly Pick<Finding, "kind" | "scope" | "level" | "nodes">[]>;
}

export interface MetricsOptions {
  /** Unless this is false, the standard Node.js metrics are added. Their collectors run until the process ends. */
  defaults?: boolean;
  /** Each scrape calls this function. It resolves with undefined if the counters cannot be read. */
  interfaces?: () => Promise<readonly InterfaceCounters[] | undefined>;
}

/**
 * Adds the standard Node.js metrics, except the statistics of event loop lag. Node samples that lag 100 times per
 * second, which would cost more CPU than everything else in an idle sidecar. `nodejs_eventloop_lag_seconds` is kept,
 * because it is measured only at a scrape.
 */
function addNodeJsMetrics(registry: Registry): void {
  const maxTimerMs = 2 ** 31 - 1;
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: maxTimerMs });
  for (const value of ["min", "max", "mean", "stddev", "p50", "p90", "p99"])
    registry.removeSingleMetric(`nodejs_eventloop_lag_${value}_seconds`);
}

export type Metrics = ReturnType<typeof createMetrics>;

export function createMetrics({ defaults = true, interfaces }: MetricsOptions = {}) {
  const registry = new Registry();
  if (defaults) addNodeJsMetrics(registry);
  const { counter, countBy, gauge, gaugeBy, scraped, histogram } = metricsIn(registry);
  /** Creates a counter that is replaced by the kernel's current values at each scrape. */
  const interfaceBytes = (name: string, help: string, field: "receiveBytes" | "transmitBytes") =>
    new Counter({
      name,
      help,
      labelNames: ["interface"],
      registers: [registry],
      async collect() {
        const counters = (await interfaces?.()) ?? [];
        this.reset();
        for (const each of counters) this.inc({ interface: each.name }, each[field]);
      },
    });

  const recordsRejected = counter(
    "hypercore_ibrl_records_rejected_total",
    "Records that were rejected, by reason and source.",
    "reason",
    "carrier",
  );
  for (const reason of REJECT_REASONS) for (const carrier of CARRIERS) recordsRejected.inc({ reason, carrier }, 0);
  const consulErrors = countBy(
    "hypercore_ibrl_consul_request_errors_total",
    "Failed requests to the Consul agent, by code.",
    "code",
    CONSUL_ERROR_CODES,
  );
  const apiRequests = counter(
    "hypercore_ibrl_api_requests_total",
    "Answered requests, by api (http, grpc), call and status code of that api.",
    "api",
    "call",
    "code",
  );
  const nodes = gaugeBy("hypercore_ibrl_nodes", "Nodes that this sidecar lists, by trust state.", "trust");
  const clockFaults = gaugeBy(
    "hypercore_ibrl_clock_faults",
    "Wrong clocks: own and fleet are 1 or 0, peer is a number of nodes.",
    "whose",
  );
  const trustMode = gaugeBy(
    "hypercore_ibrl_trust_mode",
    "1 for the trust mode of this sidecar, 0 for the others.",
    "mode",
  );
  const latency = gaugeBy(
    "hypercore_ibrl_latency_seconds",
    "This node's latency: the median over the nodes that it probes, by source; no sample while unmeasured.",
    "source",
  );
  const linkLatency = gaugeBy(
    "hypercore_ibrl_link_latency_seconds",
    "Median round trip to each node that this one has a link with; no sample if none was answered.",
    "peer",
  );
  const linkLoss = gaugeBy(
    "hypercore_ibrl_link_loss_ratio",
    "Packets lost on the way to (to) and from (from) each node that this one has a link with.",
    "peer",
    "direction",
  );
  let faultSources: FaultSources | undefined;
  scraped(
    "hypercore_ibrl_link_fault",
    "1 while this node signs that a link has this fault (no-answer, loss or slow), otherwise 0.",
    ["peer", "fault"],
    function () {
      this.reset();
      for (const { peer, found } of faultSources?.links() ?? [])
        for (const fault of LINK_FAULTS) this.set({ peer, fault }, found.includes(fault) ? 1 : 0);
    },
  );
  scraped(
    "hypercore_ibrl_faults",
    "What the first sentence of the page counts, by kind (hosts-down, hosts-bad, links-bad). " +
      "Only from sidecars that read the whole cluster: those that place jobs, and others while somebody looks.",
    ["kind"],
    async function () {
      const counts = await faultSources?.cluster();
      this.reset();
      for (const [kind, count] of Object.entries(counts ?? {})) this.set({ kind }, count);
    },
  );
  scraped(
    "hypercore_ibrl_finding",
    "1 for each present finding and each node that it names, by kind, scope and level. A finding of the whole cluster names no node.",
    ["kind", "scope", "level", "node"],
    async function () {
      const findings = (await faultSources?.findings()) ?? [];
      this.reset();
      for (const { kind, scope, level, nodes } of findings)
        for (const node of nodes.length === 0 ? [""] : nodes) this.set({ kind, scope, level, node }, 1);
    },
  );
  interfaceBytes(
    "hypercore_ibrl_interface_receive_bytes_total",
    "Bytes that each network interface received, without loopback.",
    "receiveBytes",
  );
  interfaceBytes(
    "hypercore_ibrl_interface_transmit_bytes_total",
    "Bytes that each network interface sent, without loopback.",
    "transmitBytes",
  );

  const attestations = countBy(
    "hypercore_ibrl_attestations_total",
    "Answers that this node signed on request, by type.",
    "type",
    ATTESTATION_TYPES,
  );
  const attestationTime = histogram("hypercore_ibrl_attestation_seconds", "Time from such a request to the signature.");

  return {
    registry,
    ...createAlwaysZeroMetrics(registry, CARRIERS),

    // These four metrics keep their names from Vistara Hypercore.
    serfQueueDepth: gauge("hypercore_serf_queue_depth", "Messages waiting in the local agent's Serf queues."),
    workloadCount: gauge("hypercore_workload_count", "Workloads on this node; no sample without Nomad."),
    broadcastSkipped: counter(
      "hypercore_broadcast_skipped_total",
      "Publications left out because no value had changed enough.",
    ),
    stateChanges: counter("hypercore_state_changes_total", "Changes of this node's values that were published."),

    // These metrics describe the records and nodes that this sidecar reads.
    recordAccepted: countBy(
      "hypercore_ibrl_records_accepted_total",
      "Verified records that were newer than the known ones, by the source that they were read from.",
      "carrier",
      CARRIERS,
    ),
    recordRejected: (reason: RejectReason, carrier: Carrier) => recordsRejected.inc({ reason, carrier }),
    evidenceKept: countBy(
      "hypercore_ibrl_evidence_kept_total",
      "Signed records that contradict each other and were stored, by kind.",
      "kind",
      CONTRADICTIONS,
    ),
    clockOffset: gauge(
      "hypercore_ibrl_clock_offset_seconds",
      "How far this node's clock is behind the median of all clocks; no sample with fewer than two peers.",
    ),
    clockFaults: (counts: Record<(typeof CLOCK_OWNERS)[number], number>) => {
      for (const whose of CLOCK_OWNERS) clockFaults.set({ whose }, counts[whose]);
    },
    duplicateProcess: gauge(
      "hypercore_ibrl_duplicate_process",
      "1 after another process with this node's key was found.",
    ),
    publishingYielded: gauge(
      "hypercore_ibrl_publishing_yielded",
      "1 while this sidecar publishes nothing, because another process uses its key.",
    ),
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
      "Serial number of the allow-list in use; no sample without one.",
    ),
    allowListExpiry: gauge(
      "hypercore_ibrl_allow_list_expiry_timestamp_seconds",
      "Unix time at which the allow-list expires; no sample if it does not.",
    ),
    /** Sets this node's overall latency. With undefined the sample is removed, because no latency is measured. */
    setLatency: (value: { us: number; source: LatencySource } | undefined) => {
      for (const source of LATENCY_SOURCES) {
        if (value?.source === source) latency.set({ source }, value.us / 1_000_000);
        else latency.remove({ source });
      }
    },
    epoch: gauge("hypercore_ibrl_epoch", "Start counter of this sidecar: rises at each start."),
    sequence: gauge("hypercore_ibrl_sequence", "Number of the newest record since the start."),
    rotationsFollowed: counter(
      "hypercore_ibrl_rotations_followed_total",
      "Nodes whose new key was accepted after a key rotation.",
    ),
    registrySweeps: counter("hypercore_ibrl_registry_sweeps_total", "Searches for expired records."),
    registryExpired: counter("hypercore_ibrl_registry_expired_total", "Records that expired before a newer one came."),
    registryForgotten: counter(
      "hypercore_ibrl_registry_forgotten_total",
      "Expired nodes that were deleted because Consul no longer lists them.",
    ),

    // These metrics describe the sidecar's use of Consul.
    consulUp: gauge(
      "hypercore_ibrl_consul_up",
      "1 while the local Consul agent answers and its servers have a leader.",
    ),
    /** Counts a ConsulError, unless the request was aborted. Other errors are ignored. */
    consulError: (error: unknown) => {
      if (error instanceof ConsulError && error.code !== "aborted") consulErrors(error.code);
    },
    targetWrite: countBy(
      "hypercore_ibrl_plane_writes_total",
      "Successful writes to Consul, by what is written (check, service, kv, pin, event).",
      "target",
      WRITE_TARGETS,
    ),
    targetWriteFailure: countBy(
      "hypercore_ibrl_plane_write_failures_total",
      "Failed writes to Consul, by what is written.",
      "target",
      WRITE_TARGETS,
    ),
    writeDeferred: counter("hypercore_ibrl_write_deferred_total", "Writes that had to wait for the write limit."),
    catalogStaleness: gauge(
      "hypercore_ibrl_catalog_staleness_seconds",
      "How old the newest word of Consul's servers is; it grows while they are silent.",
    ),
    kvPeriod: gauge("hypercore_ibrl_kv_period_seconds", "How often unchanged data is written to KV again."),
    servicePeriod: gauge("hypercore_ibrl_service_period_seconds", "How often the unchanged service is written again."),
    eventPeriod: gauge(
      "hypercore_ibrl_event_period_seconds",
      "How often user events are sent; no sample while they are stopped.",
    ),
    eventStopped: gauge(
      "hypercore_ibrl_event_stopped",
      "1 while user events are stopped, because the cluster is too large for them.",
    ),
    validity: gauge("hypercore_ibrl_validity_seconds", "Time after which this node's records expire."),
    writeBudget: gauge(
      "hypercore_ibrl_write_budget_per_second",
      "Write limit of this node: its share of the cluster's Raft writes.",
    ),
    eventsReceived: counter(
      "hypercore_ibrl_events_received_total",
      "IBRL's user events that were read from the local agent, each once.",
    ),
    eventGaps: counter(
      "hypercore_ibrl_event_gaps_total",
      "Times that events were lost, because the local agent keeps only 256.",
    ),

    // These metrics describe probes and their results.
    probeRtt: histogram(
      "hypercore_ibrl_probe_rtt_seconds",
      "Round trips of this node's probes, without the time that the other node needed for its reply.",
    ),
    coordinateError: histogram(
      "hypercore_ibrl_coordinate_error_seconds",
      "Difference between Consul's estimate and the measured round trip of a probed link.",
    ),
    probesSent: counter("hypercore_ibrl_probes_sent_total", "Probes that were answered in time or lost."),
    scanBytes: counter(
      "hypercore_ibrl_scan_sent_bytes_total",
      "Bytes of the probes of scans and bursts, with IP headers.",
    ),
    probesLost: counter("hypercore_ibrl_probes_lost_total", "Probes that were not answered in time."),
    probesDiscarded: counter(
      "hypercore_ibrl_probes_discarded_total",
      "Replies whose round trip was not used, because this process was too busy to read them in time.",
    ),
    probeDuplicates: counter("hypercore_ibrl_probe_duplicates_total", "Second and later replies to one probe."),
    probeReordered: counter(
      "hypercore_ibrl_probe_reordered_total",
      "Replies that came after the reply to a later probe.",
    ),
    reflectorAnswered: counter(
      "hypercore_ibrl_reflector_answered_total",
      "Probes of other nodes that this node answered.",
    ),
    /** A reason that REFLECTOR_DROP_REASONS does not list gets its sample at its first drop. */
    reflectorDropped: countBy<string>(
      "hypercore_ibrl_reflector_dropped_total",
      "Probes of other nodes that this node did not answer, by reason.",
      "reason",
      REFLECTOR_DROP_REASONS,
    ),
    proberRestarts: counter(
      "hypercore_ibrl_prober_restarts_total",
      "Restarts of the thread that sends probes, after it failed.",
    ),
    jitter: gauge(
      "hypercore_ibrl_jitter_seconds",
      "This node's jitter (RFC 3550): the median over the nodes that it probes.",
    ),
    lossRatio: gauge(
      "hypercore_ibrl_loss_ratio",
      "Packet loss of this node's own network, 0 to 1; no sample while unmeasured.",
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
    /** Sets the functions from which each scrape reads the current faults and findings. */
    showTroubles: (sources: FaultSources) => void (faultSources = sources),
    probePeers: gauge("hypercore_ibrl_probe_peers", "Nodes that this node probes, without dead ones."),
    probePeersAnswering: gauge("hypercore_ibrl_probe_peers_answering", "Of these, nodes that answer now."),
    reputation: gauge(
      "hypercore_ibrl_reputation_ratio",
      "This node's reputation, 0 to 1, computed from what other nodes signed; no sample while unknown.",
    ),
    reputationObservers: gauge(
      "hypercore_ibrl_reputation_observers",
      "Nodes whose observations that reputation is made from.",
    ),
    priceScriptFailures: counter(
      "hypercore_ibrl_price_script_failures_total",
      "Runs of the price script that printed no valid price.",
    ),

    attested: (type: AttestationType, elapsedMs: number) => {
      attestations(type);
      attestationTime.observe(elapsedMs / 1_000);
    },

    nodeMetadataWrites: counter(
      "hypercore_ibrl_nomad_metadata_writes_total",
      "Writes of this node's values to its Nomad client's metadata; each is a Raft write of Nomad's servers.",
    ),
    nodeMetadataWriteFailures: counter(
      "hypercore_ibrl_nomad_metadata_write_failures_total",
      "Failed writes to the Nomad client's metadata.",
    ),

    leftOut: countBy(
      "hypercore_ibrl_left_out_total",
      "Entries, jobs, allocations and peers that the sidecar skipped because of an error, by part. /readyz names them.",
      "part",
      LEFT_OUT_PARTS,
    ),
    apiRequest: (api: "http" | "grpc", call: string, code: number) =>
      apiRequests.inc({ api, call, code: String(code) }),
  };
}
