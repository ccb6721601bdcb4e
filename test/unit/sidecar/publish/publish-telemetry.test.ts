import { ConsulError } from "../../../../src/agents/consul/api.js";
import { HealthLog } from "../../../../src/runtime/telemetry/health-log.js";
import { createMetrics } from "../../../../src/runtime/telemetry/metrics.js";
import { PublishTelemetry } from "../../../../src/sidecar/publish/publish-telemetry.js";
import { computeCadence } from "../../../../src/sidecar/self/cadence.js";
import { NOW_MS, verifiedBeacon, verifiedState } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

const failure = new ConsulError("timeout", "kv.put", "no response");

function fixture() {
  const metrics = createMetrics({ defaults: false });
  const warnings: string[] = [];
  const warn = (_: object, message: string) => void warnings.push(message);
  const logger = { debug: () => {}, info: () => {}, warn, error: warn };
  const healthLogs = new Map<string, HealthLog>();
  const telemetry = new PublishTelemetry({ metrics, logger: logger as never }, (dependency) => {
    const log = new HealthLog({ dependency, logger, clock: new VirtualTime(NOW_MS) });
    healthLogs.set(dependency, log);
    return log;
  });
  /** Returns the value of the sample with this name and these labels, or undefined if there is none. */
  const sample = async (name: string) => {
    const line = (await metrics.registry.metrics()).split("\n").find((each) => each.startsWith(`hypercore_${name} `));
    return line === undefined ? undefined : Number(line.split(" ").at(-1));
  };
  return { telemetry, warnings, sample, health: (dependency: string) => healthLogs.get(dependency)?.state };
}

describe("PublishTelemetry", () => {
  test("counts writes by outcome, and only those of the service and the state as changes", async () => {
    const { telemetry, sample } = fixture();
    for (const target of ["kv", "service", "event", "check"] as const) telemetry.wrote(target, "written");
    telemetry.wrote("kv", "not-due");
    telemetry.wrote("kv", "deferred");
    telemetry.wrote("kv", "failed", failure);
    telemetry.wrote("kv", "failed"); // No write is attempted during the backoff.
    expect(await sample("state_changes_total")).toBe(2);
    expect(await sample('ibrl_plane_writes_total{target="kv"}')).toBe(1);
    expect(await sample("broadcast_skipped_total")).toBe(1);
    expect(await sample("ibrl_write_deferred_total")).toBe(1);
    expect(await sample('ibrl_plane_write_failures_total{target="kv"}')).toBe(1);
  });

  test("ends a failure of the pin if no write is needed, but one of the state only after a write", () => {
    const { telemetry, health } = fixture();
    for (const target of ["pin", "kv"] as const) {
      telemetry.wrote(target, "failed", failure);
      telemetry.wrote(target, "not-due");
    }
    expect([health("publishing pin"), health("publishing kv")]).toEqual(["up", "down"]);
  });

  test("counts the writes of Nomad metadata, including its removal", async () => {
    const { telemetry, sample, health } = fixture();
    for (const outcome of ["written", "not-due", "removed"] as const) telemetry.nodeMetadata(outcome);
    telemetry.nodeMetadata("failed", failure);
    expect(await sample("ibrl_nomad_metadata_writes_total")).toBe(2);
    expect(await sample("ibrl_nomad_metadata_write_failures_total")).toBe(1);
    expect(health("Nomad node metadata")).toBe("down");
  });

  test("exports the event interval in seconds, and none while events are off", async () => {
    const { telemetry, sample } = fixture();
    const records = { beacon: verifiedBeacon(), state: verifiedState() };
    const exported = async (eventMs: number | null) => {
      telemetry.measured({ capabilities: [] }, records, { ...computeCadence(3, 180), eventMs });
      return [await sample("ibrl_event_period_seconds"), await sample("ibrl_event_stopped")];
    };
    expect([await exported(5_000), await exported(null)]).toEqual([
      [5, 0],
      [undefined, 1],
    ]);
  });

  test("warns only once that the beacon is too large for an event", () => {
    const { telemetry, warnings } = fixture();
    telemetry.eventTooLarge(320, 300);
    telemetry.eventTooLarge(321, 300);
    expect(warnings).toEqual([expect.stringContaining("too large for Consul's user events")]);
  });
});
