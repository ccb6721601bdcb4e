/** Finds the counters of this node that rise while the doctor runs. They explain a finding, and never raise one. */
import { COUNTER_SOURCES } from "../../beacon/diagnosis/causes/sources.js";
import type { CounterReport } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import { findDevices, isSameCounter, LINUX, readCounters } from "../../sidecar/measure/counters/counter-reader.js";
import type { ProbeEndpoint } from "../../sidecar/probe/probe-settings.js";

/** The usual rate of a counter is unknown here, so a few packets do not count. */
const MIN_PACKETS = 5;

/** Reads the counters now, and returns the function that compares them. That has no report on a loopback address. */
export async function watchCounters(
  agent: ProbeEndpoint,
  clock: Clock,
  kernel = LINUX,
): Promise<() => Promise<Pick<CounterReport, "read" | "causes"> | undefined>> {
  const devices = await findDevices(agent.address, kernel);
  if (devices === undefined) return () => Promise.resolve(undefined);
  const [before, sinceMs] = [await readCounters(devices, agent.port, kernel), clock.nowMs()];
  return async () => {
    const after = await readCounters(devices, agent.port, kernel);
    const causes = after.flatMap(({ value, ...place }) => {
      const { minCount = MIN_PACKETS, isCondition } = COUNTER_SOURCES.find(({ name }) => name === place.counter) ?? {};
      const earlier = before.find((one) => isSameCounter(one, place));
      const count = isCondition ? value : value - (earlier?.value ?? value);
      return count < minCount ? [] : [{ ...place, count, sinceMs, untilMs: clock.nowMs() }];
    });
    return { read: [...new Set(after.map(({ counter }) => counter))], causes };
  };
}
