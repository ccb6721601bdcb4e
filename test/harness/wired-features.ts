/**
 * Adds the features that use Consul at rest to a simulated sidecar (wired-sidecar.ts), with the factories that main.ts
 * calls. The loops that would call Nomad are left out.
 */
import { Registry } from "prom-client";
import type { Core } from "../../src/feature.js";
import { createIncidents } from "../../src/features/incidents/create.js";
import { readAllNodes } from "../../src/features/incidents/observer.js";
import type { WriterDeps } from "../../src/features/incidents/writer.js";
import { createHandshakes } from "../../src/features/steering/hosts/create.js";
import { createWatchdog } from "../../src/features/watchdog/create.js";
import type { Loops } from "../../src/runtime/loops.js";

/** The writer reads the whole cluster but diagnoses nothing, because most simulated nodes sign made-up links. */
export const NO_FAULTS: Awaited<ReturnType<WriterDeps["observe"]>> = {
  present: [],
  ended: [],
  actions: [],
  statusOf: () => "ended",
  isBeingLocated: () => false,
  isMeasured: () => true,
  isMember: () => true,
  hasRejoined: () => false,
};

export function wiredFeatures(parts: Omit<Core, "attestor" | "tls">): { loops: Loops; isWriter: () => boolean } {
  const core = {
    ...parts,
    // The list of database hosts is read only if scans are on. It is empty here, so no TCP test is made.
    settings: { ...parts.settings, probeScans: true },
    // The simulated sidecars share their metrics, but a feature can register its own only once.
    runtime: { ...parts.runtime, metrics: { ...parts.runtime.metrics, registry: new Registry() } },
  } as Core;
  const incidents = createIncidents(
    core,
    { incidents: true, webhook: undefined },
    {
      post: () => Promise.reject(new Error("A simulated sidecar has no webhook.")),
      observe: async () => (await readAllNodes(core)) && NO_FAULTS,
    },
  );
  const { departures: _, ...incidentLoops } = incidents.loops;
  const { watchdog } = createWatchdog(core).loops;
  return { loops: { ...incidentLoops, ...createHandshakes(core).loops, watchdog }, isWriter: incidents.isWriter };
}
