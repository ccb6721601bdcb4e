import { ConsulError } from "../../../../src/agents/consul/api.js";
import { REJECT_REASONS } from "../../../../src/beacon/records/rejection.js";
import { TRUST_STATES } from "../../../../src/beacon/trust/trust-state.js";
import { OptionalGauge } from "../../../../src/runtime/telemetry/metric-factories.js";
import { WRITE_TARGETS } from "../../../../src/runtime/telemetry/metrics/publish.js";
import { SystemProbeClock } from "../../../../src/sidecar/probe/stamp/probe-clock.js";
import { DEFAULT_PROBE_SETTINGS } from "../../../../src/sidecar/probe/probe-settings.js";
import { Reflector } from "../../../../src/sidecar/probe/stamp/reflector.js";
import { allMetrics } from "../../../harness/all-metrics.js";

const newMetrics = () => allMetrics({ defaults: false });

/** Returns the samples of one metric, keyed by their labels as the Prometheus text format prints them. */
async function samples(metrics: ReturnType<typeof newMetrics>, name: string): Promise<Record<string, number>> {
  const lines = (await metrics.registry.metrics())
    .split("\n")
    .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`));
  return Object.fromEntries(
    lines.map((line) => [
      line.slice(name.length, line.lastIndexOf(" ")),
      Number(line.slice(line.lastIndexOf(" ") + 1)),
    ]),
  );
}

describe("createMetrics", () => {
  test("starts with no gauge samples and with every counter at 0", async () => {
    for (const metric of await newMetrics().registry.getMetricsAsJSON()) {
      if (String(metric.type) === "gauge") expect([metric.name, metric.values]).toEqual([metric.name, []]);
      else expect([metric.name, metric.values.filter((v) => v.value !== 0)]).toEqual([metric.name, []]);
    }
  });

  test("exports a gauge while its value is known, including 0, and removes it when it is unknown", async () => {
    const metrics = newMetrics();
    const gauges = Object.values(metrics).filter((member) => member instanceof OptionalGauge);
    expect(gauges.length).toBeGreaterThan(12);
    const count = async () =>
      (await metrics.registry.getMetricsAsJSON()).filter((m) => String(m.type) === "gauge").flatMap((m) => m.values)
        .length;
    for (const value of [0, 1.5, true, false]) {
      for (const gauge of gauges) gauge.set(value);
      expect(await count()).toBe(gauges.length);
      for (const gauge of gauges) gauge.set(value === 0 ? undefined : Number.NaN);
      expect(await count()).toBe(0);
    }
    metrics.consulUp.set(true);
    expect(await samples(metrics, "hypercore_ibrl_consul_up")).toEqual({ "": 1 });
  });

  test("exports the latency in seconds for its current source only, and not at all while unmeasured", async () => {
    const metrics = newMetrics();
    const name = "hypercore_ibrl_latency_seconds";
    metrics.setLatency({ us: 12_350, source: "estimated" });
    expect(await samples(metrics, name)).toEqual({ '{source="estimated"}': 0.01235 });
    metrics.setLatency({ us: 420, source: "measured" });
    expect(await samples(metrics, name)).toEqual({ '{source="measured"}': 0.00042 });
    metrics.setLatency(undefined);
    expect(await samples(metrics, name)).toEqual({});
  });

  test("starts the rejected records at 0 for every reason and carrier", async () => {
    const metrics = newMetrics();
    const name = "hypercore_ibrl_records_rejected_total";
    const expected = REJECT_REASONS.flatMap((reason) =>
      ["meta", "kv", "event", "self"].map((carrier) => [`{reason="${reason}",carrier="${carrier}"}`, 0] as const),
    );
    expect(await samples(metrics, name)).toEqual(Object.fromEntries(expected));
    metrics.recordRejected("bad-signature", "kv");
    expect((await samples(metrics, name))['{reason="bad-signature",carrier="kv"}']).toBe(1);
  });

  test("exports the node count of every trust state after the first update", async () => {
    const metrics = newMetrics();
    expect(await samples(metrics, "hypercore_ibrl_nodes")).toEqual({});
    metrics.setNodes({ pinned: 3 });
    metrics.setFederatedNodes(0);
    expect(await samples(metrics, "hypercore_ibrl_nodes")).toEqual(
      Object.fromEntries(TRUST_STATES.map((t) => [`{trust="${t}"}`, t === "pinned" ? 3 : 0])),
    );
  });

  test("counts writes, records, Consul errors and API requests under the right labels", async () => {
    const metrics = newMetrics();
    metrics.targetWrite("kv");
    metrics.targetWriteFailure("service");
    metrics.recordAccepted("event");
    metrics.consulError(new ConsulError("rate-limited", "kv.get", "too many"));
    metrics.apiRequest("http", "/list", 200);
    const writes = await samples(metrics, "hypercore_ibrl_plane_writes_total");
    expect(writes).toEqual(
      Object.fromEntries(WRITE_TARGETS.map((plane) => [`{target="${plane}"}`, plane === "kv" ? 1 : 0])),
    );
    expect((await samples(metrics, "hypercore_ibrl_plane_write_failures_total"))['{target="service"}']).toBe(1);
    expect((await samples(metrics, "hypercore_ibrl_records_accepted_total"))['{carrier="event"}']).toBe(1);
    expect((await samples(metrics, "hypercore_ibrl_consul_request_errors_total"))['{code="rate-limited"}']).toBe(1);
    expect(await samples(metrics, "hypercore_ibrl_api_requests_total")).toEqual({
      '{api="http",call="/list",code="200"}': 1,
    });
  });

  test("starts the dropped probes at 0 for every reason that the reflector has", async () => {
    const metrics = newMetrics();
    const name = "hypercore_ibrl_reflector_dropped_total";
    const { dropped } = new Reflector(DEFAULT_PROBE_SETTINGS.reflector, new SystemProbeClock()).counters;
    expect(await samples(metrics, name)).toEqual(
      Object.fromEntries(Object.keys(dropped).map((reason) => [`{reason="${reason}"}`, 0])),
    );
    metrics.reflectorDropped("replay", 3);
    metrics.reflectorDropped("replay");
    expect((await samples(metrics, name))['{reason="replay"}']).toBe(4);
  });

  test("sorts round-trip times from 10 µs to 1 s into distinct, ascending buckets", async () => {
    const metrics = newMetrics();
    for (const seconds of [0.00004, 0.00012, 0.02, 0.9, 3]) metrics.probeRtt.observe(seconds);
    const buckets = await samples(metrics, "hypercore_ibrl_probe_rtt_seconds_bucket");
    expect(buckets).toMatchObject({
      '{le="0.00001"}': 0,
      '{le="0.00005"}': 1,
      '{le="0.0001"}': 1,
      '{le="0.00015"}': 2,
      '{le="0.015"}': 2,
      '{le="0.02"}': 3,
      '{le="0.75"}': 3,
      '{le="1"}': 4,
      '{le="+Inf"}': 5,
    });
    const bounds = Object.keys(buckets).map((label) => Number(/"(.+)"/.exec(label)?.[1]?.replace("+Inf", "Infinity")));
    expect(bounds).toEqual([...bounds].sort((a, b) => a - b));
  });

  test("reads the interface counters at each scrape, and exports none if they are unknown", async () => {
    let now: { name: string; receiveBytes: number; transmitBytes: number }[] | undefined = [
      { name: "eth0", receiveBytes: 0, transmitBytes: 2e9 },
      { name: 'a"b', receiveBytes: 3, transmitBytes: 4 },
    ];
    const metrics = allMetrics({ defaults: false, interfaces: () => Promise.resolve(now) });
    expect(await samples(metrics, "hypercore_ibrl_interface_receive_bytes_total")).toEqual({
      '{interface="eth0"}': 0,
      '{interface="a\\"b"}': 3,
    });
    expect(await samples(metrics, "hypercore_ibrl_interface_transmit_bytes_total")).toMatchObject({
      '{interface="eth0"}': 2e9,
    });
    now = [{ name: "eth0", receiveBytes: 7, transmitBytes: 1 }];
    expect(await samples(metrics, "hypercore_ibrl_interface_receive_bytes_total")).toEqual({ '{interface="eth0"}': 7 });
    now = undefined;
    expect(await samples(metrics, "hypercore_ibrl_interface_transmit_bytes_total")).toEqual({});
  });

  test("keeps two instances in one process separate", async () => {
    const [a, b] = [newMetrics(), newMetrics()];
    a.stateChanges.inc();
    expect(await samples(a, "hypercore_state_changes_total")).toEqual({ "": 1 });
    expect(await samples(b, "hypercore_state_changes_total")).toEqual({ "": 0 });
  });

  test("exports Vistara Hypercore's metrics and the standard Node.js metrics", async () => {
    const names = (await allMetrics().registry.getMetricsAsJSON()).map((metric) => metric.name);
    expect(names).toEqual(
      expect.arrayContaining([
        "hypercore_ibrl_beacon_connected",
        "hypercore_serf_queue_depth",
        "hypercore_workload_count",
        "hypercore_broadcast_skipped_total",
        "hypercore_state_changes_total",
        "process_cpu_seconds_total",
        "nodejs_eventloop_lag_seconds",
      ]),
    );
    // The statistics of event loop lag are left out, because sampling them costs CPU.
    expect(names.filter((name) => name.startsWith("nodejs_eventloop_lag_"))).toEqual(["nodejs_eventloop_lag_seconds"]);
  });
});

describe("createMetrics: links, faults and trust", () => {
  test("exports each link's loss by direction and its latency if known, and drops former peers", async () => {
    const metrics = newMetrics();
    metrics.setLinks([{ peer: "former", latencyS: 1, lostTo: 0, lostFrom: 0 }]);
    metrics.setLinks([
      { peer: "a", latencyS: 0.002, lostTo: 0.25, lostFrom: 0.5 },
      { peer: "b", lostTo: 1, lostFrom: 0 },
    ]);
    expect(await samples(metrics, "hypercore_ibrl_link_latency_seconds")).toEqual({ '{peer="a"}': 0.002 });
    expect(await samples(metrics, "hypercore_ibrl_link_loss_ratio")).toEqual({
      '{peer="a",direction="to"}': 0.25,
      '{peer="a",direction="from"}': 0.5,
      '{peer="b",direction="to"}': 1,
      '{peer="b",direction="from"}': 0,
    });
  });

  test("reads faults and findings at each scrape, and drops those that have ended", async () => {
    const metrics = newMetrics();
    metrics.setFaultSources({
      members: async () => [{ node: "a", isUp: false }],
      links: () => [{ peer: "a", found: ["loss"] }],
      cluster: async () => ({ "hosts-down": 1, "hosts-bad": 0, "links-bad": 2 }),
      findings: async () => [
        { kind: "loss", scope: "link", level: "bad", nodes: ["a", "b"] },
        { kind: "slow", scope: "cluster", level: "bad", nodes: [] },
      ],
      silencedFindings: async () => [{ kind: "slow", scope: "cluster", level: "bad", nodes: [] }],
      silencedLinks: () => [{ peer: "b", kind: "slow" }],
    });
    const scrape = async () => [
      await samples(metrics, "hypercore_ibrl_link_fault"),
      await samples(metrics, "hypercore_ibrl_faults"),
      await samples(metrics, "hypercore_ibrl_finding"),
      await samples(metrics, "hypercore_ibrl_finding_silenced"),
      await samples(metrics, "hypercore_ibrl_link_silenced"),
      await samples(metrics, "hypercore_ibrl_member_up"),
    ];
    expect(await scrape()).toEqual([
      { '{peer="a",fault="no-answer"}': 0, '{peer="a",fault="loss"}': 1, '{peer="a",fault="slow"}': 0 },
      { '{kind="hosts-down"}': 1, '{kind="hosts-bad"}': 0, '{kind="links-bad"}': 2 },
      {
        '{kind="loss",scope="link",level="bad",node="a"}': 1,
        '{kind="loss",scope="link",level="bad",node="b"}': 1,
        '{kind="slow",scope="cluster",level="bad",node=""}': 1,
      },
      { '{kind="slow",scope="cluster",level="bad",node=""}': 1 },
      { '{peer="b",kind="slow"}': 1 },
      { '{node="a"}': 0 },
    ]);
    metrics.setFaultSources({
      members: async () => [],
      links: () => [],
      cluster: async () => undefined,
      findings: async () => [],
      silencedFindings: async () => [],
      silencedLinks: () => [],
    });
    expect(await scrape()).toEqual([{}, {}, {}, {}, {}, {}]);
  });

  test("exports 1 for the trust mode in use and 0 for the others", async () => {
    const metrics = newMetrics();
    metrics.setTrustMode("allow-list");
    expect(await samples(metrics, "hypercore_ibrl_trust_mode")).toEqual({
      '{mode="first-use"}': 0,
      '{mode="allow-list"}': 1,
      '{mode="open"}': 0,
    });
  });

  test("exports the clock faults by whose clock is wrong", async () => {
    const metrics = newMetrics();
    metrics.clockFaults({ own: 1, fleet: 0, peer: 2 });
    expect(await samples(metrics, "hypercore_ibrl_clock_faults")).toEqual({
      '{whose="own"}': 1,
      '{whose="fleet"}': 0,
      '{whose="peer"}': 2,
    });
  });

  test("counts an attestation by type, and records its duration in seconds", async () => {
    const metrics = newMetrics();
    metrics.attested("WORKLOAD", 250);
    const counts = Object.entries(await samples(metrics, "hypercore_ibrl_attestations_total"));
    expect(counts.filter(([, count]) => count > 0)).toEqual([[expect.stringContaining('"WORKLOAD"'), 1]]);
    expect(await samples(metrics, "hypercore_ibrl_attestation_seconds_sum")).toEqual({ "": 0.25 });
  });

  test("does not count an aborted request or another kind of error as a Consul error", async () => {
    const metrics = newMetrics();
    metrics.consulError(new Error("a bug"));
    metrics.consulError(new ConsulError("aborted", "kv.get", "stopped"));
    const counts = Object.values(await samples(metrics, "hypercore_ibrl_consul_request_errors_total"));
    expect(new Set(counts)).toEqual(new Set([0]));
  });
});
