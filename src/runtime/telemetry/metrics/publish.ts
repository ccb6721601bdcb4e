/** Declares the metrics of sidecar/publish/: what this node signs, and its writes to Consul and Nomad. */
import type { Registry } from "prom-client";
import type { LatencySource } from "../../../beacon/records/record.js";
import { keysOf, metricFactories } from "../metric-factories.js";

/**
 * The sidecar writes these to Consul: its TTL check, its service, its node record and pinned key in KV, and user
 * events.
 */
export const WRITE_TARGETS = ["check", "service", "kv", "pin", "event"] as const;
export type WriteTarget = (typeof WRITE_TARGETS)[number];

const LATENCY_SOURCES = keysOf<LatencySource>({ measured: 0, estimated: 0 });

export function createPublishMetrics(registry: Registry) {
  const { counter, countBy, gauge, gaugeBy } = metricFactories(registry);
  const latency = gaugeBy(
    "hypercore_ibrl_latency_seconds",
    "This node's self-reported latency, which is the median round-trip time to its peers. The label source is " +
      "measured (by probes) or estimated (from Consul's network coordinates).",
    "source",
  );

  return {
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

    duplicateProcess: gauge(
      "hypercore_ibrl_duplicate_process",
      "1 if this sidecar has detected another process that uses this node's key, and otherwise 0.",
    ),
    publishingYielded: gauge(
      "hypercore_ibrl_publishing_yielded",
      "1 while this sidecar has stopped publishing because another process uses this node's key, and otherwise 0.",
    ),
    /** Sets this node's overall latency. With undefined the sample is removed, because no latency is measured. */
    setLatency: (value: { us: number; source: LatencySource } | undefined) => {
      for (const source of LATENCY_SOURCES) {
        if (value?.source === source) latency.set({ source }, value.us / 1_000_000);
        else latency.remove({ source });
      }
    },
    ownZoneLatency: gauge(
      "hypercore_ibrl_own_zone_latency_seconds",
      "This node's self-reported latency within its own zone.",
    ),
    epoch: gauge("hypercore_ibrl_epoch", "This node's epoch, a counter that increases each time the sidecar starts."),
    sequence: gauge(
      "hypercore_ibrl_sequence",
      "Sequence number of this node's newest signed record. The numbering restarts with each epoch.",
    ),
    priceScriptFailures: counter(
      "hypercore_ibrl_price_script_failures_total",
      "Runs of the program in --beacon-price-script that did not print a valid price.",
    ),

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

    nodeMetadataWrites: counter(
      "hypercore_ibrl_nomad_metadata_writes_total",
      "Writes of this node's measurements to its Nomad client metadata. Each of them causes a Raft write on the " +
        "Nomad servers.",
    ),
    nodeMetadataWriteFailures: counter(
      "hypercore_ibrl_nomad_metadata_write_failures_total",
      "Failed writes of this node's measurements to its Nomad client metadata.",
    ),
  };
}
