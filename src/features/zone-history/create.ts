/** Builds the zones' history: the recorder's rounds, and the calls that read the stored days. */
import { ROUND_INTERVAL_MS } from "../../beacon/incidents/waits.js";
import type { Core, Feature } from "../../feature.js";
import { onTick } from "../../runtime/loops.js";
import type { Incidents } from "../incidents/create.js";
import { zoneHistoryCalls } from "./calls.js";
import { Recorder } from "./recorder.js";

export function createZoneHistory({ agents, runtime, self, settings }: Core, incidents: Incidents): Feature {
  const [{ consul, consulHealth }, { clock }] = [agents, runtime];
  const isStarting = () => self.node === undefined;
  const recorder = new Recorder({
    consul,
    clock,
    takeNetwork: incidents.takeNetwork,
    signing: () => (incidents.isWriter() && !self.problems.has("clock") ? self.signing : undefined),
    publishIntervalMs: () => self.cadence.publishIntervalMs,
    probeIntervalMs: settings.probeIntervalMs,
  });
  const round = (signal: AbortSignal) => recorder.round(signal);
  return {
    calls: [zoneHistoryCalls({ consul, clock, datacenter: () => self.nodeRef?.datacenter, isStarting })],
    loops: { "zone history": onTick(clock, ROUND_INTERVAL_MS, round, consulHealth.health("consul zone history")) },
  };
}
