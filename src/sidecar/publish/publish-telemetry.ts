/**
 * Turns the publisher's events into metrics and log lines. Each kind of write (service, KV, event and so on) is logged
 * only when it begins to fail or recovers.
 */
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { WRITE_TARGETS, type WriteTarget } from "../../runtime/telemetry/metrics/publish.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import type { RecordHeader } from "../../beacon/records/record.js";
import type { Readings } from "../measure/reading.js";
import type { Cadence } from "../self/cadence.js";
import type { SignedRecords } from "../self/self.js";
import type { WriteOutcome, WriteReason } from "./throttled-writer.js";

export class PublishTelemetry {
  readonly #joinHealth: HealthLog;
  readonly #healthByWriteTarget: Record<WriteTarget, HealthLog>;
  readonly #nodeMetadataHealth: HealthLog;
  #isEventTooLarge = false;

  /** `health` creates a HealthLog, which logs when a dependency fails and when it recovers. */
  constructor(
    private readonly runtime: Pick<Runtime, "metrics" | "logger">,
    health: (dependency: string) => HealthLog,
  ) {
    runtime.metrics.duplicateProcess.set(false);
    runtime.metrics.publishingYielded.set(false);
    // The next two dependency names are data: `hypercore install` searches a task's log for them.
    this.#joinHealth = health("joining the cluster");
    this.#healthByWriteTarget = Object.fromEntries(
      WRITE_TARGETS.map((target) => [target, health(`publishing ${target}`)]),
    ) as Record<WriteTarget, HealthLog>;
    this.#nodeMetadataHealth = health("Nomad node metadata");
  }

  measured(readings: Readings, { beacon, state }: SignedRecords, cadence: Cadence): void {
    const { metrics, logger } = this.runtime;
    const { epoch, sequence, latency, zoneLatencyUs } = beacon.record;
    metrics.epoch.set(epoch);
    metrics.sequence.set(sequence);
    metrics.setLatency(latency);
    metrics.ownZoneLatency.set(zoneLatencyUs && zoneLatencyUs / 1e6);
    metrics.serfQueueDepth.set(readings.serfQueueDepth);
    metrics.workloadCount.set(readings.workloads?.length);
    metrics.kvPeriod.set(cadence.publishIntervalMs / 1_000);
    metrics.servicePeriod.set(cadence.publishIntervalMs / 1_000);
    metrics.eventPeriod.set(cadence.eventMs === null ? undefined : cadence.eventMs / 1_000);
    metrics.eventStopped.set(cadence.eventMs === null);
    metrics.validity.set(cadence.validityMs / 1_000);
    metrics.writeBudget.set(cadence.writesPerS);
    logger.debug(
      { epoch, sequence, bytes: beacon.sealed.length, stateBytes: state.sealed.length },
      "signed new records",
    );
  }

  joined({ nodeName, datacenter, version, address }: AgentSelf): void {
    if (this.#joinHealth.state !== "unknown") this.#joinHealth.up();
    this.runtime.logger.info(
      { node: nodeName, datacenter, consulVersion: version, address },
      "joined the Consul agent's cluster",
    );
  }

  /** Reports that the agent responds, but a read that is needed to join the cluster failed. */
  notJoined(error: unknown): void {
    this.runtime.metrics.consulError(error);
    this.#joinHealth.down(error);
  }

  /**
   * Reports the outcome of one write to Consul. `reason` tells why it was due, and is given only for the service and
   * the KV state.
   */
  wrote(target: WriteTarget, outcome: WriteOutcome, error?: unknown, reason?: WriteReason): void {
    const { metrics } = this.runtime;
    if (outcome === "written") {
      if (reason !== undefined) this.runtime.logger.debug({ target, why: reason }, "wrote a record to Consul");
      metrics.targetWrite(target);
      this.#healthByWriteTarget[target].up();
      if (target === "service" || target === "kv") metrics.stateChanges.inc();
    } else if (outcome === "not-due") {
      metrics.broadcastSkipped.inc();
      if (target === "pin") this.#healthByWriteTarget.pin.up(); // Checking the pin was a successful read.
    } else if (outcome === "deferred") metrics.writeDeferred.inc();
    else if (error !== undefined) {
      metrics.targetWriteFailure(target);
      metrics.consulError(error);
      this.#healthByWriteTarget[target].down(error);
    }
  }

  eventTooLarge(bytes: number, limit: number): void {
    if (!this.#isEventTooLarge)
      this.runtime.logger.warn(
        { bytes, limit },
        "this node's beacon is too large for Consul's user events: other nodes get new values later, through the catalog. " +
          "Shorten the node name or remove capability names",
      );
    this.#isEventTooLarge = true;
  }

  startupDelayed(ms: number): void {
    this.runtime.logger.debug(
      { waitMs: Math.round(ms) },
      "other sidecars are starting too: this one waits before it writes to Consul",
    );
  }

  /** Reports that another process uses this node's key. It is called at most once for each outcome. */
  readonly onDuplicateKey = (
    outcome: "stays" | "steps-down",
    { record: { node, epoch, sequence } }: { record: RecordHeader },
  ): void => {
    this.runtime.metrics.duplicateProcess.set(true);
    this.runtime.metrics.publishingYielded.set(outcome === "steps-down");
    if (outcome === "stays")
      this.runtime.logger.error(
        { node, epoch, sequence },
        "another process uses this node's key: this sidecar keeps publishing, and expects the other process to stop",
      );
  };

  nodeMetadata = (outcome: WriteOutcome | "unchanged" | "removed", error?: unknown): void => {
    const { metrics } = this.runtime;
    if (outcome === "deferred") metrics.writeDeferred.inc();
    else if (error !== undefined) {
      metrics.nodeMetadataWriteFailures.inc();
      this.#nodeMetadataHealth.down(error);
    } else if (outcome === "written" || outcome === "removed") {
      metrics.nodeMetadataWrites.inc();
      this.#nodeMetadataHealth.up();
    } else if (outcome === "unchanged") this.#nodeMetadataHealth.up();
  };
}
