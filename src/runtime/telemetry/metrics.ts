/**
 * Declares the Prometheus metrics of the sidecar's core. A gauge whose value is unknown has no sample, rather than 0.
 * Counters start at 0 for every label value, so that a rate exists from the first scrape. scripts/tables.mjs copies the
 * help texts into docs/reference/metrics.md.
 */
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { collectDefaultMetrics, Counter, Registry } from "prom-client";
import { ATTESTATION_TYPES, type AttestationType } from "../../beacon/trust/attestation.js";
import { CONTRADICTION_KINDS } from "../../beacon/trust/evidence.js";
import type { LatencySource, LinkFault } from "../../beacon/records/record.js";
import { RELEASE_0_2_LINK_FAULTS } from "../../beacon/earlier-releases.js";
import type { Carrier } from "../../beacon/trust/registry.js";
import { TRUST_STATES, type TrustState } from "../../beacon/trust/trust-state.js";
import { REJECT_REASONS, type RejectReason } from "../../beacon/records/rejection.js";
import { TRUST_MODES, type TrustMode } from "../../beacon/trust/trust-policy.js";
import { ConsulError, type ConsulErrorCode } from "../../agents/consul/api.js";
import { createAlwaysZeroMetrics } from "./earlier-releases.js";
import { keysOf, metricFactories } from "./metric-factories.js";

/**
 * The sidecar writes these to Consul: its TTL check, its service, its node record and pinned key in KV, and user
 * events.
 */
export const WRITE_TARGETS = ["check", "service", "kv", "pin", "event"] as const;
export type WriteTarget = (typeof WRITE_TARGETS)[number];

/**
 * These parts of the sidecar skip a faulty item, such as an entry in a Consul response, and continue with the others.
 */
const ITEM_SKIPPING_COMPONENTS = ["consul", "nomad", "run-records", "traffic-reports", "placement", "probes"] as const;
export type ItemSkippingComponent = (typeof ITEM_SKIPPING_COMPONENTS)[number];

const BEACON_CARRIERS = keysOf<Carrier>({ meta: 0, kv: 0, event: 0, self: 0 });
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

const CLOCK_FAULT_SCOPES = ["own", "fleet", "peer"] as const;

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
export interface FaultMetricCallbacks {
  /** Returns this node's links, each with the faults that this node currently reports for it. */
  links: () => { peer: string; found: readonly LinkFault["what"][] }[];
  /**
   * Returns the numbers of down nodes, bad nodes and bad links in the cluster, or undefined while this sidecar does not
   * read the whole cluster.
   */
  cluster: () => Promise<Record<"hosts-down" | "hosts-bad" | "links-bad", number> | undefined>;
  findings: () => Promise<readonly Pick<Finding, "kind" | "scope" | "level" | "nodes">[]>;
  /** Returns the members of the cluster, or none while this sidecar does not read the whole cluster. */
  members: () => Promise<readonly { node: string; isUp: boolean }[]>;
  /** Returns those of the findings that a silence covers. */
  silencedFindings: FaultMetricCallbacks["findings"];
  /** Returns the faults of this node's links that a silence covers. */
  silencedLinks: () => { peer: string; kind: Finding["kind"] }[];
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
  const { counter, countBy, gauge, gaugeBy, scraped, histogram } = metricFactories(registry);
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
    "Signed records that this sidecar rejected, by reject reason and by carrier, which is where the record " +
      "was read.",
    "reason",
    "carrier",
  );
  for (const reason of REJECT_REASONS)
    for (const carrier of BEACON_CARRIERS) recordsRejected.inc({ reason, carrier }, 0);
  const consulErrors = countBy(
    "hypercore_ibrl_consul_request_errors_total",
    "Failed requests from this sidecar to its Consul agent, by error code.",
    "code",
    CONSUL_ERROR_CODES,
  );
  const apiRequests = counter(
    "hypercore_ibrl_api_requests_total",
    "Requests that this sidecar responded to, by API (http or grpc), by path, and by HTTP or gRPC status " + "code.",
    "api",
    "call",
    "code",
  );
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
  const latency = gaugeBy(
    "hypercore_ibrl_latency_seconds",
    "This node's self-reported latency, which is the median round-trip time to its peers. The label source is " +
      "measured (by probes) or estimated (from Consul's network coordinates).",
    "source",
  );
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
  let faultSources: FaultMetricCallbacks | undefined;
  scraped(
    "hypercore_ibrl_link_fault",
    "1 while this node reports a fault on its link to the peer, and otherwise 0. The label fault is " +
      "no-answer, loss or slow.",
    ["peer", "fault"],
    function () {
      this.reset();
      for (const { peer, found } of faultSources?.links() ?? [])
        for (const fault of RELEASE_0_2_LINK_FAULTS) this.set({ peer, fault }, found.includes(fault) ? 1 : 0);
    },
  );
  scraped(
    "hypercore_ibrl_faults",
    "Number of problems in the web UI's status line, by kind: nodes that are down (hosts-down), bad nodes " +
      "(hosts-bad) and bad links (links-bad). A sidecar exports this metric only while it reads the whole " +
      "cluster. A placement sidecar and the writer of the incidents always do, and other sidecars do while " +
      "their web UI or a listing is in use.",
    ["kind"],
    async function () {
      const counts = await faultSources?.cluster();
      this.reset();
      for (const [kind, count] of Object.entries(counts ?? {})) this.set({ kind }, count);
    },
  );
  scraped(
    "hypercore_ibrl_member_up",
    "1 for each node whose Consul agent is alive, and 0 for one that is down. A node that has left has no sample. " +
      "A sidecar exports this metric only while it reads the whole cluster.",
    ["node"],
    async function () {
      const members = (await faultSources?.members()) ?? [];
      this.reset();
      for (const { node, isUp } of members) this.set({ node }, isUp ? 1 : 0);
    },
  );
  const findingGauge = (name: string, help: string, source: "findings" | "silencedFindings") =>
    scraped(name, help, ["kind", "scope", "level", "node"], async function () {
      const findings = (await faultSources?.[source]()) ?? [];
      this.reset();
      for (const { kind, scope, level, nodes } of findings)
        for (const node of nodes.length === 0 ? [""] : nodes) this.set({ kind, scope, level, node }, 1);
    });
  findingGauge(
    "hypercore_ibrl_finding",
    "1 for each current finding and each node that the finding names. The label node is empty for a finding " +
      "about the whole cluster.",
    "findings",
  );
  findingGauge(
    "hypercore_ibrl_finding_silenced",
    "1 for each sample of hypercore_ibrl_finding that is silenced or accepted, with the same labels.",
    "silencedFindings",
  );
  scraped(
    "hypercore_ibrl_link_silenced",
    "1 for each silenced or accepted fault of this node's link to the peer, if the link has no other bad fault.",
    ["peer", "kind"],
    function () {
      this.reset();
      for (const labels of faultSources?.silencedLinks() ?? []) this.set(labels, 1);
    },
  );
  interfaceBytes(
    "hypercore_ibrl_interface_receive_bytes_total",
    "Bytes received on each network interface of the host, except loopback.",
    "receiveBytes",
  );
  interfaceBytes(
    "hypercore_ibrl_interface_transmit_bytes_total",
    "Bytes sent on each network interface of the host, except loopback.",
    "transmitBytes",
  );

  const attestations = countBy(
    "hypercore_ibrl_attestations_total",
    "Attestations that this node signed on request, such as for `hypercore trust attest`, by attestation " + "type.",
    "type",
    ATTESTATION_TYPES,
  );
  const attestationTime = histogram(
    "hypercore_ibrl_attestation_seconds",
    "Time that this sidecar took to create and sign a requested attestation.",
  );

  return {
    registry,
    ...createAlwaysZeroMetrics(registry, BEACON_CARRIERS),

    // The next four metrics have the same names as in Vistara Hypercore.
    serfQueueDepth: gauge(
      "hypercore_serf_queue_depth",
      "Number of messages that are waiting in the Serf (gossip) queues of the local Consul agent.",
    ),
    workloadCount: gauge(
      "hypercore_workload_count",
      "Number of workloads on this node. There is no sample if the node has no Nomad agent.",
    ),
    broadcastSkipped: counter(
      "hypercore_broadcast_skipped_total",
      "Writes to Consul that the sidecar skipped because none of this node's values had changed significantly.",
    ),
    stateChanges: counter(
      "hypercore_state_changes_total",
      "Updates of this node's beacon or node record that the sidecar wrote to Consul.",
    ),

    // These metrics describe the records and nodes that this sidecar reads.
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
    duplicateProcess: gauge(
      "hypercore_ibrl_duplicate_process",
      "1 if this sidecar has detected another process that uses this node's key, and otherwise 0.",
    ),
    publishingYielded: gauge(
      "hypercore_ibrl_publishing_yielded",
      "1 while this sidecar has stopped publishing because another process uses this node's key, and otherwise " + "0.",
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
      "Serial number of the allow-list that this sidecar uses. There is no sample if it has no allow-list.",
    ),
    allowListExpiry: gauge(
      "hypercore_ibrl_allow_list_expiry_timestamp_seconds",
      "Unix time at which the current allow-list expires. There is no sample if the allow-list has no expiry " +
        "time.",
    ),
    /** Sets this node's overall latency. With undefined the sample is removed, because no latency is measured. */
    setLatency: (value: { us: number; source: LatencySource } | undefined) => {
      for (const source of LATENCY_SOURCES) {
        if (value?.source === source) latency.set({ source }, value.us / 1_000_000);
        else latency.remove({ source });
      }
    },
    epoch: gauge("hypercore_ibrl_epoch", "This node's epoch, a counter that increases each time the sidecar starts."),
    sequence: gauge(
      "hypercore_ibrl_sequence",
      "Sequence number of this node's newest signed record. The numbering restarts with each epoch.",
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

    // These metrics describe the sidecar's use of Consul.
    consulUp: gauge(
      "hypercore_ibrl_consul_up",
      "1 while the local Consul agent responds and the Consul servers have a leader, and otherwise 0.",
    ),
    /** Counts a ConsulError, unless the request was aborted. Other errors are ignored. */
    consulError: (error: unknown) => {
      if (error instanceof ConsulError && error.code !== "aborted") consulErrors(error.code);
    },
    targetWrite: countBy(
      "hypercore_ibrl_plane_writes_total",
      "Successful writes from this sidecar to Consul, by target: the health check (check), the service " +
        "registration (service), the node record (kv), the pinned key (pin) or a user event (event).",
      "target",
      WRITE_TARGETS,
    ),
    targetWriteFailure: countBy(
      "hypercore_ibrl_plane_write_failures_total",
      "Failed writes from this sidecar to Consul, by target (check, service, kv, pin or event).",
      "target",
      WRITE_TARGETS,
    ),
    writeDeferred: counter(
      "hypercore_ibrl_write_deferred_total",
      "Writes to Consul that the sidecar postponed to stay within its write rate limit.",
    ),
    catalogStaleness: gauge(
      "hypercore_ibrl_catalog_staleness_seconds",
      "Age of the newest data that this sidecar has received from the Consul servers. The age grows while the " +
        "servers do not respond.",
    ),
    kvPeriod: gauge(
      "hypercore_ibrl_kv_period_seconds",
      "Interval at which the sidecar rewrites its unchanged node record in Consul KV.",
    ),
    servicePeriod: gauge(
      "hypercore_ibrl_service_period_seconds",
      "Interval at which the sidecar rewrites its unchanged service registration in Consul.",
    ),
    eventPeriod: gauge(
      "hypercore_ibrl_event_period_seconds",
      "Interval at which the sidecar sends its beacon as a Consul user event. There is no sample while user " +
        "events are stopped.",
    ),
    eventStopped: gauge(
      "hypercore_ibrl_event_stopped",
      "1 while the sidecar sends no Consul user events, because of --beacon-events off or because the cluster is " +
        "too large for them, and otherwise 0.",
    ),
    validity: gauge(
      "hypercore_ibrl_validity_seconds",
      "Lifetime of this node's signed records, after which they expire.",
    ),
    writeBudget: gauge(
      "hypercore_ibrl_write_budget_per_second",
      "Maximum rate of this sidecar's writes to Consul, which is its share of the Raft writes that all sidecars " +
        "can make together.",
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

    // These metrics describe probes and their results.
    probeRtt: histogram(
      "hypercore_ibrl_probe_rtt_seconds",
      "Round-trip times of this node's probes, excluding the time that the peer took to reply.",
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
      "Probe replies whose round-trip time was discarded, because the sidecar was too busy to read them " + "promptly.",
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
    /** Sets the functions from which each scrape reads the current faults and findings. */
    setFaultSources: (sources: FaultMetricCallbacks) => void (faultSources = sources),
    probePeers: gauge(
      "hypercore_ibrl_probe_peers",
      "Number of peers that this node probes, not counting nodes that are down.",
    ),
    probePeersAnswering: gauge(
      "hypercore_ibrl_probe_peers_answering",
      "Number of peers that currently reply to this node's probes.",
    ),
    reputation: gauge(
      "hypercore_ibrl_reputation_ratio",
      "This node's reputation, from 0 to 1, computed from the signed observations of other nodes. There is no " +
        "sample while the reputation is unknown.",
    ),
    reputationObservers: gauge(
      "hypercore_ibrl_reputation_observers",
      "Number of other nodes whose observations this node's reputation is computed from.",
    ),
    priceScriptFailures: counter(
      "hypercore_ibrl_price_script_failures_total",
      "Runs of the program in --beacon-price-script that did not print a valid price.",
    ),

    attested: (type: AttestationType, elapsedMs: number) => {
      attestations(type);
      attestationTime.observe(elapsedMs / 1_000);
    },

    nodeMetadataWrites: counter(
      "hypercore_ibrl_nomad_metadata_writes_total",
      "Writes of this node's measurements to its Nomad client metadata. Each of them causes a Raft write on the " +
        "Nomad servers.",
    ),
    nodeMetadataWriteFailures: counter(
      "hypercore_ibrl_nomad_metadata_write_failures_total",
      "Failed writes of this node's measurements to its Nomad client metadata.",
    ),

    leftOut: countBy(
      "hypercore_ibrl_left_out_total",
      "Items that the sidecar skipped because of an error, such as Consul entries, jobs, allocations and peers. " +
        "The label part is the part of the sidecar that skipped the item. /readyz lists the skipped items.",
      "part",
      ITEM_SKIPPING_COMPONENTS,
    ),
    apiRequest: (api: "http" | "grpc", call: string, code: number) =>
      apiRequests.inc({ api, call, code: String(code) }),
  };
}
