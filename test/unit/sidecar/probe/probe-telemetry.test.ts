/** Tests the single warning for two nodes whose --probe-key-file differs. */
import { createMetrics } from "../../../../src/runtime/metrics.js";
import { ProbeTelemetry } from "../../../../src/sidecar/probe/probe-telemetry.js";

describe("ProbeTelemetry", () => {
  test.each([
    ["a shared key", true, 1],
    ["keys derived for each pair of nodes", false, 0],
  ])("warns of a wrong HMAC once, and only if the key is shared: %s", (_, sharesKey, lines) => {
    const logged: string[] = [];
    const note = (_fields: object, message: string) => void logged.push(message);
    const logger = { debug: note, info: note, warn: note, error: note };
    const telemetry = new ProbeTelemetry({
      metrics: createMetrics({ defaults: false }),
      logger: logger as never,
      sharesKey,
    });
    telemetry.onReport(undefined, [], { answered: 9, dropped: { "bad-hmac": 0, replay: 3 } });
    expect(logged).toEqual([]);
    for (const count of [4, 8]) telemetry.onReport(undefined, [], { answered: 9, dropped: { "bad-hmac": count } });
    expect(logged).toHaveLength(lines);
    for (const line of logged) expect(line).toContain("--probe-key-file must have the same content on all hosts");
  });
});
