import { RateLimitedWarnings } from "../../../../src/sidecar/watch/watch-telemetry.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { recordingLogger } from "../../../harness/loggers.js";

describe("RateLimitedWarnings", () => {
  test("logs each kind at once, then once a minute with a count, until it stops", () => {
    const clock = manualClock();
    const { logger, lines } = recordingLogger((fields, message) => [fields, message]);
    const log = new RateLimitedWarnings({ clock, logger });
    const flood = (count: number) => {
      for (let i = 0; i < count; i += 1) log.warn("event pin-conflict", { detail: String(i) }, "record rejected");
      log.flush();
    };
    flood(256);
    expect(lines.splice(0)).toEqual([[{ detail: "0" }, "record rejected"]]);
    log.warn("meta wrong-node n2", { node: "n2" }, "record rejected");
    expect(lines.splice(0)).toHaveLength(1);
    clock.ms = 60_000;
    flood(10);
    expect(lines.splice(0)).toEqual([[{ detail: "9", count: 265, seconds: 60 }, "record rejected"]]);
    for (let minute = 2; minute < 5; minute += 1) {
      clock.ms = minute * 60_000;
      log.flush();
    }
    expect(lines).toEqual([]);
    flood(1);
    expect(lines).toHaveLength(1);
  });

  test("limits the number of kinds that it distinguishes", () => {
    const { logger, lines } = recordingLogger((_, message) => message);
    const log = new RateLimitedWarnings({ clock: manualClock(), logger });
    for (let i = 0; i < 10_000; i += 1) log.warn(`kind ${String(i)}`, {}, "record rejected");
    expect(lines).toHaveLength(1_001);
  });
});
