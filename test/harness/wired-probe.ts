/** Builds the probing of a simulated sidecar with the production wiring, from a model of its prober and its disk. */
import { pino } from "pino";
import type { Clock } from "../../src/runtime/clock.js";
import { createMetrics } from "../../src/runtime/telemetry/metrics.js";
import { DEFAULT_PEER_COUNT } from "../../src/sidecar/probe/peers/choose-peers.js";
import { createProbe, type Probe, type ProbeContext, type ProbeHost } from "../../src/sidecar/probe/create.js";
import { LinkHistory } from "../../src/sidecar/probe/links/link-history.js";
import { DEFAULT_PROBE_SETTINGS } from "../../src/sidecar/probe/probe-settings.js";
import type { ProbingDeps } from "../../src/sidecar/probe/probing.js";
import { DEFAULT_LIMITS } from "../../src/sidecar/self/cadence.js";

export interface ProbeModel
  extends Pick<ProbingDeps, "prober" | "peerRecords" | "self">, Partial<Pick<ProbeHost, "saved" | "history">> {
  clock: Clock;
  keys: ProbeHost["keys"];
  settings?: Partial<ProbeContext["settings"]>;
  /** Receives the result of each attempt to bind the port, to read records or to save observations. */
  onResult?: (error: unknown) => void;
  outages?: ProbeContext["agents"]["consulHealth"]["outages"];
}

const nothing = (): void => {};
const notModelled = (): never => {
  throw new Error("A simulated sidecar runs no probes on demand and no traces.");
};
/** No simulation reads the logs or the metrics, so thousands of sidecars can share them. */
export const TELEMETRY = {
  logger: pino({ enabled: false }, { write: nothing }),
  metrics: createMetrics({ defaults: false }),
};
/** A shared secret, as from --probe-key-file, spares each pair of nodes the slow key agreement. */
const SHARED_SECRET = new Uint8Array(32).fill(7);
const DEFAULT_SETTINGS: ProbeContext["settings"] = {
  measureIntervalMs: DEFAULT_LIMITS.measureIntervalMs,
  probeBind: undefined,
  probeIntervalMs: DEFAULT_PROBE_SETTINGS.intervalMs,
  probeWindowMs: DEFAULT_PROBE_SETTINGS.windowMs,
  probePeers: DEFAULT_PEER_COUNT,
  probeScans: true,
  probeSourcePorts: undefined,
  probeOpenRate: 0,
};

export function wiredProbe(model: ProbeModel): Probe {
  const { clock, self, onResult = nothing, outages = () => [] } = model;
  const context: ProbeContext = {
    settings: { ...DEFAULT_SETTINGS, ...model.settings },
    inputs: { probeKey: SHARED_SECRET },
    runtime: { clock, ...TELEMETRY },
    agents: {
      consul: { members: notModelled },
      consulHealth: { state: "connected", outages, health: () => ({ onResult }) },
      leftOut: { add: nothing, remove: nothing },
    },
    self,
  };
  return createProbe(context, model.peerRecords, {
    createProber: () => Object.assign(model.prober, { ping: notModelled, scan: notModelled, pause: notModelled }),
    keys: model.keys,
    history: model.history ?? new LinkHistory(),
    saved: model.saved ?? { observations: [], faults: [], write: nothing },
    readMtu: () => 1_500,
    traceroute: notModelled,
    readBridges: async () => [],
  });
}
