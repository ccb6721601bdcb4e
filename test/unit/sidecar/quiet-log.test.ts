/** What a sidecar logs of peers and of the traffic meter: once for each thing that an operator can use. */
import type { Logger } from "pino";
import { NftError } from "../../../src/features/run-records/nft-table.js";
import { createMetrics } from "../../../src/runtime/metrics.js";
import { ProbeTelemetry } from "../../../src/sidecar/probe/probe-telemetry.js";
import { trafficHealth } from "../../../src/features/run-records/traffic-telemetry.js";

function log() {
  const lines: [string, object, string][] = [];
  const at = (level: string) => (fields: object, message: string) => void lines.push([level, fields, message]);
  return {
    lines,
    logger: { debug: () => {}, info: at("info"), warn: at("warn"), error: at("error") } as unknown as Logger,
  };
}

describe("peers", () => {
  const MEASURING = "measuring the network to other hosts";
  function telemetry() {
    const { lines, logger } = log();
    const probes = new ProbeTelemetry({ metrics: createMetrics({ defaults: false }), logger });
    const report = (peersProbed: number, peersAnswering: number, times: number) => {
      const headline = peersProbed === 0 ? undefined : { peersProbed, peersAnswering };
      for (let i = 0; i < times; i += 1) probes.reported(headline, [], { answered: 0, dropped: {} });
    };
    return { lines, report };
  }

  test("a start has one line, when all have been found", () => {
    const { lines, report } = telemetry();
    for (const peers of [0, 1, 2, 5, 8]) report(peers, peers, 3);
    report(8, 7, 700); // an hour
    expect(lines).toEqual([["info", { peers: 8 }, MEASURING]]);
  });

  test("a host that comes back soon has no line, one that is gone has one", () => {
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

  test("a host that is alone says so", () => {
    const { lines, report } = telemetry();
    report(0, 0, 50);
    expect(lines).toEqual([["info", {}, "no other sidecar to measure the network to"]]);
  });

  test("if none of them answers, the operator is told what to look at", () => {
    const { lines, report } = telemetry();
    report(2, 0, 50);
    report(2, 1, 50);
    expect(lines).toEqual([
      ["warn", { peers: 2 }, expect.stringContaining("probe port")],
      ["info", { peers: 2 }, MEASURING],
    ]);
  });
});

describe("a traffic meter that was asked for", () => {
  function meter() {
    const { lines, logger } = log();
    const faults: unknown[] = [];
    return { lines, faults, health: trafficHealth({ up: () => {}, down: (error) => void faults.push(error) }, logger) };
  }

  test("without nft or the capability: one line at info, however often it is tried, and one when it works", () => {
    const { lines, faults, health } = meter();
    for (const code of ["missing", "missing", "permission", "permission"] as const)
      health.down(new NftError(code, `lacks ${code}`));
    health.up();
    health.up();
    expect(lines).toEqual([
      ["info", { reason: "lacks missing" }, "traffic is not counted"],
      ["info", { reason: "lacks permission" }, "traffic is not counted"],
      ["info", {}, "traffic is counted now"],
    ]);
    expect(faults).toEqual([]);
  });

  test("any other error is a fault", () => {
    const { lines, faults, health } = meter();
    health.down(new NftError("timeout", "late"));
    expect([lines.length, faults.length]).toEqual([0, 1]);
  });
});
