import { HealthLog } from "../../../src/runtime/telemetry/health-log.js";
import { reconcileLoops } from "../../../src/runtime/loops.js";
import { VirtualTime } from "../../harness/virtual-time.js";
import { recordingLogger } from "../../harness/loggers.js";

describe("reconcileLoops", () => {
  test("first runs a reconciler after a minute, and logs a failure and continues", async () => {
    const [time, stop] = [new VirtualTime(0), new AbortController()];
    const { logger, lines: logged } = recordingLogger((fields, message) => [message, fields]);
    const startsMs: number[] = [];
    const pins = async () => {
      if (startsMs.push(time.monoMs()) === 1) throw new Error("no leader");
    };
    const loops = reconcileLoops({ pins }, time, (dependency) => new HealthLog({ dependency, logger, clock: time }));
    const running = loops["comparing pins"]?.(stop.signal);
    await time.pass(190_000);
    stop.abort();
    await running;
    expect(startsMs).toEqual([60_000, 120_000, 180_000]);
    expect(logged).toEqual([
      ["Dependency is down", { dependency: "comparing pins", reason: "no leader" }],
      ["Dependency is up", { dependency: "comparing pins", downForMs: 60_000, failures: 1 }],
    ]);
  });
});
