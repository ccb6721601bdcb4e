import { NomadClientMemory } from "../../../../src/sidecar/measure/nomad-client.js";
import { measured, unmeasured } from "../../../../src/sidecar/measure/reading.js";
import { recordingLogger } from "../../../harness/loggers.js";
import { manualClock } from "../../../harness/manual-clock.js";

const drained = (status: string, eligible = false, startedAt = "monday") =>
  measured({ eligible, lastDrain: { status, startedAt } });
const READINGS = {
  eligible: measured({ eligible: true }),
  ineligible: measured({ eligible: false }),
  draining: drained("draining"),
  complete: drained("complete"),
  "complete-again": drained("complete", false, "friday"),
  canceled: drained("canceled"),
  "back-in-service": drained("complete", true),
  gone: unmeasured("nomad-unreachable"),
  denied: unmeasured("nomad-permission"),
};

/** The readings are 70 s apart. */
function memoryAfter(steps: string): NomadClientMemory {
  const clock = manualClock(0);
  const memory = new NomadClientMemory({ clock, logger: recordingLogger(() => "").logger });
  for (const step of steps.split(" ")) {
    memory.observe(READINGS[step as keyof typeof READINGS]);
    clock.ms += 70_000;
  }
  return memory;
}

describe("NomadClientMemory", () => {
  test.each([
    ["eligible draining complete gone", true],
    ["eligible complete", true],
    ["back-in-service complete-again", true],
    ["eligible ineligible", false],
    ["eligible draining", false],
    ["eligible draining canceled", false],
    ["eligible complete back-in-service complete", false],
    ["complete complete", false],
  ])("after %s, isDrained is %s", (steps, isDrained) => {
    expect(memoryAfter(steps).isDrained).toBe(isDrained);
  });

  test.each([
    ["eligible gone gone gone", 70_000],
    ["ineligible gone gone gone gone", 70_000],
    ["eligible gone gone", undefined],
    ["eligible gone gone eligible gone gone", undefined],
    ["eligible gone gone gone eligible", undefined],
    ["gone gone gone gone", undefined],
    ["eligible denied denied denied", undefined],
    ["eligible complete gone gone gone", undefined],
    ["eligible draining gone gone gone", undefined],
  ])("after %s, the client is down since %s", (steps, sinceMs) => {
    expect(memoryAfter(steps).downSinceMs).toBe(sinceMs);
  });
});
