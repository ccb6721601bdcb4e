import { type ProbeSample, summarizeProbes } from "../../../../src/beacon/quality/statistics.js";
import { createMetrics } from "../../../../src/runtime/telemetry/metrics.js";
import { ProbeTelemetry } from "../../../../src/sidecar/probe/probe-telemetry.js";
import { recordingLogger } from "../../../harness/loggers.js";

describe("ProbeTelemetry", () => {
  test.each([
    ["a shared key", true, 1],
    ["keys derived for each pair of nodes", false, 0],
  ])("warns of a wrong HMAC once, and only if the key is shared: %s", (_, sharesKey, lines) => {
    const { logger, lines: logged } = recordingLogger((_fields, message) => message);
    const telemetry = new ProbeTelemetry({ metrics: createMetrics({ defaults: false }), logger, sharesKey });
    telemetry.onReport(undefined, [], { answered: 9, dropped: { "bad-hmac": 0, replay: 3 } });
    expect(logged).toEqual([]);
    for (const count of [4, 8]) telemetry.onReport(undefined, [], { answered: 9, dropped: { "bad-hmac": count } });
    expect(logged).toHaveLength(lines);
    for (const line of logged) expect(line).toContain("--probe-key-file must have the same content on all hosts");
  });

  function bench() {
    const warnings: string[] = [];
    const warn = (_fields: object, message: string) => void warnings.push(message);
    const metrics = createMetrics({ defaults: false });
    const telemetry = new ProbeTelemetry({ metrics, logger: { warn, error: warn } as never });
    /** Returns the values of the series whose names begin with `hypercore_ibrl_` and the prefix. */
    const valuesOf = async (prefix: string): Promise<number[]> =>
      (await metrics.registry.metrics())
        .split("\n")
        .filter((line) => line.startsWith(`hypercore_ibrl_${prefix}`))
        .map((line) => Number(line.split(" ").at(-1)));
    return { telemetry, warnings, valuesOf };
  }
  const head = { sequence: 0, sentAtMs: 0 };
  const reply = { ...head, reflectorSequence: 0, reordered: false };
  const received: ProbeSample = { ...reply, outcome: "received", rttUs: 2_000 };
  const lost: ProbeSample = { ...head, outcome: "lost" };

  test("counts each probe once as sent, also if its reply is late or duplicated", async () => {
    const { telemetry, valuesOf } = bench();
    const samples: ProbeSample[] = [
      received,
      { ...reply, outcome: "duplicate" },
      lost,
      { ...reply, outcome: "late", reordered: true },
      { ...reply, outcome: "discarded" },
    ];
    telemetry.onSamples(samples.map((sample) => ({ id: "b", sample })));
    const names = [
      "probes_sent",
      "probes_lost",
      "probes_discarded",
      "probe_duplicates",
      "probe_reordered",
      "probe_rtt_seconds_sum",
    ];
    expect((await Promise.all(names.map(valuesOf))).flat()).toEqual([3, 1, 1, 1, 1, 0.002]);
  });

  test("exports a link's latency and coordinate error, and counts loss of unknown direction both ways", async () => {
    const { telemetry, valuesOf } = bench();
    const linkOf = (name: string, samples: ProbeSample[]) => {
      const summary = summarizeProbes(samples, { startMs: 0, endMs: 1, reflector: "stateless" });
      const peer = { key: name, name, contact: { address: "192.0.2.9", port: 8862, publicKey: "" }, estimateUs: 5_000 };
      return { peer, measured: { id: name, summary, link: summary } };
    };
    const links = [linkOf("b", [received, { ...lost, sequence: 1 }]), linkOf("not-probed-yet", [])];
    telemetry.onReport({ peersProbed: 1, peersAnswering: 1, jitterUs: 100 }, links, { answered: 0, dropped: {} });
    const names = ["link_latency", "link_loss", "coordinate_error_seconds_sum", "jitter"];
    expect(await Promise.all(names.map(valuesOf))).toEqual([[0.002], [0.5, 0.5], [0.003], [0.0001]]);
  });

  test("keeps its counters rising when a crash resets the worker's totals", async () => {
    const { telemetry, valuesOf } = bench();
    const report = (total: number): void => {
      telemetry.onReport(undefined, [], { answered: total, dropped: {} });
      telemetry.onScanTotals({ bytes: total });
    };
    report(100);
    report(150);
    telemetry.onCrash(new Error("out of memory"), 500);
    report(20);
    const names = ["reflector_answered", "scan_sent_bytes", "prober_restarts"];
    expect((await Promise.all(names.map(valuesOf))).flat()).toEqual([170, 170, 1]);
  });

  test("warns once when scans begin to fail, and again only after they have worked", () => {
    const { telemetry, warnings } = bench();
    const counts = [{ error: "EADDRINUSE" }, { error: "EADDRINUSE" }, undefined, { error: "EADDRINUSE" }].map(
      (totals) => {
        telemetry.onScanTotals(totals);
        return warnings.length;
      },
    );
    expect(counts).toEqual([1, 1, 1, 2]);
  });
});
