/** The sidecar must log each event that matters to an operator once, and nothing else. */
import type { Logger } from "pino";
import { NftError } from "../../../src/features/traffic/meter/nft-table.js";
import { createMetrics } from "../../../src/runtime/telemetry/metrics.js";
import { ProbeTelemetry } from "../../../src/sidecar/probe/probe-telemetry.js";
import { MeterLog } from "../../../src/features/traffic/meter/meter-log.js";

function log() {
  const lines: [string, object, string][] = [];
  const at = (level: string) => (fields: object, message: string) => void lines.push([level, fields, message]);
  return {
    lines,
    logger: { debug: () => {}, info: at("info"), warn: at("warn"), error: at("error") } as unknown as Logger,
  };
}

describe("ProbeTelemetry", () => {
  const MEASURING = "measuring the network to other hosts";
  function telemetry() {
    const { lines, logger } = log();
    const probes = new ProbeTelemetry({ metrics: createMetrics({ defaults: false }), logger });
    const report = (peersProbed: number, peersAnswering: number, times: number) => {
      const headline = peersProbed === 0 ? undefined : { peersProbed, peersAnswering };
      for (let i = 0; i < times; i += 1) probes.onReport(headline, [], { answered: 0, dropped: {} });
    };
    return { lines, report };
  }

  test("logs one line at startup, when the number of peers has settled", () => {
    const { lines, report } = telemetry();
    for (const peers of [0, 1, 2, 5, 8]) report(peers, peers, 3);
    report(8, 7, 700); // These reports cover an hour.
    expect(lines).toEqual([["info", { peers: 8 }, MEASURING]]);
  });

  test("logs a peer that stays away, but not one that returns soon", () => {
    const { lines, report } = telemetry();
    report(3, 3, 20);
    report(2, 2, 5);
    report(3, 3, 20);
    report(2, 2, 20);
    expect(lines).toEqual([
      ["info", { peers: 3 }, MEASURING],
      ["info", { peers: 2 }, MEASURING],
    ]);
  });

  test("logs once that there is no other sidecar", () => {
    const { lines, report } = telemetry();
    report(0, 0, 50);
    expect(lines).toEqual([["info", {}, "no other sidecar to measure the network to"]]);
  });

  test("warns about the probe port if no peer replies", () => {
    const { lines, report } = telemetry();
    report(2, 0, 50);
    report(2, 1, 50);
    expect(lines).toEqual([
      ["warn", { peers: 2 }, expect.stringContaining("probe port")],
      ["info", { peers: 2 }, MEASURING],
    ]);
  });
});

describe("MeterLog", () => {
  function meter() {
    const { lines, logger } = log();
    const faults: unknown[] = [];
    const health = { up: () => {}, down: (error: unknown) => void faults.push(error) };
    return { lines, faults, health: new MeterLog({ configuredUplinks: [], health, logger }) };
  }

  test("logs once at info level that nft or the capability is missing, and once when it works", () => {
    const { lines, faults, health } = meter();
    for (const code of ["missing", "missing", "permission", "permission"] as const)
      health.failed(new NftError(code, `lacks ${code}`));
    health.counting(["eth0"]);
    health.counting(["eth0"]);
    expect(lines).toEqual([
      ["info", { reason: "lacks missing" }, "traffic is not counted"],
      ["info", { reason: "lacks permission" }, "traffic is not counted"],
      ["info", {}, "traffic is counted now"],
      ["info", { uplinks: ["eth0"] }, "traffic is billed on these interfaces"],
    ]);
    expect(faults).toEqual([]);
  });

  test("reports any other error as a failure", () => {
    const { lines, faults, health } = meter();
    health.failed(new NftError("timeout", "late"));
    expect([lines.length, faults.length]).toEqual([0, 1]);
  });
});
