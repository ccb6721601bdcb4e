import { createMetrics } from "../../../../src/runtime/telemetry/metrics.js";
import { WatchTelemetry } from "../../../../src/sidecar/watch/watch-telemetry.js";
import { rotation } from "../../../harness/rotations.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

function fixture() {
  const levels: string[] = [];
  const logger = Object.fromEntries(
    ["debug", "info", "warn", "error"].map((level) => [level, () => levels.push(level)]),
  );
  const runtime = { logger, clock: new VirtualTime(0), metrics: createMetrics({ defaults: false }) };
  return { levels, telemetry: new WatchTelemetry(runtime as never, { reportRead: () => {} }) };
}

describe("WatchTelemetry", () => {
  test("warns once for each node with a conflicting key, and logs an expired record only for debugging", () => {
    const { levels, telemetry } = fixture();
    for (const node of ["n1", "n1", "n2"])
      telemetry.rejected("meta", node, { ok: false, reason: "pin-conflict", detail: "" });
    telemetry.rejected("meta", "n1", { ok: false, reason: "expired", detail: "" });
    expect(levels).toEqual(["warn", "warn", "debug"]);
  });

  test("logs a key that was rotated twice as an error, once", () => {
    const { levels, telemetry } = fixture();
    const forks = [[rotation(1, 2, 13), rotation(1, 3, 13)] as const];
    telemetry.watcher.followed({ moved: [], forks });
    telemetry.watcher.followed({ moved: [], forks });
    expect(levels).toEqual(["error"]);
  });
});
