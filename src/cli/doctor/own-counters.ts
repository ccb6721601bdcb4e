/** Finds the counters of this node that rise while the doctor runs. They explain a finding, and never raise one. */
import { COUNTER_SOURCES, DEFAULT_MIN_COUNT } from "../../beacon/diagnosis/causes/sources.js";
import type { CounterReport } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import {
  findDevices,
  findDevicesBehindNat,
  LINUX,
  readCounters,
  risesBetween,
} from "../../sidecar/measure/counters/counter-reader.js";
import type { ProbeEndpoint } from "../../sidecar/probe/probe-settings.js";

/** Reads the counters now, and returns the function that compares them. That has no report on a loopback address. */
export async function watchCounters(
  agent: ProbeEndpoint,
  clock: Clock,
  kernel = LINUX,
): Promise<() => Promise<Pick<CounterReport, "read" | "causes"> | undefined>> {
  const devices = (await findDevices(agent.address, kernel)) ?? (await findDevicesBehindNat(agent.address, kernel));
  if (devices === undefined) return () => Promise.resolve(undefined);
  const [before, sinceMs] = [await readCounters(devices, agent.port, kernel), clock.nowMs()];
  return async () => {
    const after = await readCounters(devices, agent.port, kernel);
    const causes = COUNTER_SOURCES.flatMap(({ name, minCount = DEFAULT_MIN_COUNT, isCondition }) =>
      (isCondition ? after : risesBetween(before, after))
        .filter(({ counter, value }) => counter === name && value >= minCount)
        .map(({ value: count, ...place }) => ({ ...place, count, sinceMs, untilMs: clock.nowMs() })),
    );
    return { read: [...new Set(after.map(({ counter }) => counter))], causes };
  };
}
