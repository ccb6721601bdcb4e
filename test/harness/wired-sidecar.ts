/**
 * Builds a simulated sidecar with the factories that core.ts calls. Only what lies outside the process is modelled:
 * Consul, the prober, the disk and the host.
 */
import { hash } from "node:crypto";
import { setMaxListeners } from "node:events";
import type { ConsulApi } from "../../src/agents/consul/api.js";
import type { ConsulConnection } from "../../src/agents/consul/connect.js";
import { BEACON, type Purpose, signRecord, STATE, type Verified } from "../../src/beacon/records/envelope.js";
import { beaconId } from "../../src/beacon/records/keys.js";
import type { RecordHeader, SignedLinkReport } from "../../src/beacon/records/record.js";
import { ibrl } from "../../src/proto/messages.js";
import { Backoff } from "../../src/runtime/limits/backoff.js";
import type { Clock } from "../../src/runtime/clock.js";
import { type Loops, reconcileLoops } from "../../src/runtime/loops.js";
import type { CoreSettings } from "../../src/runtime/settings/settings.js";
import { resolveSettings } from "../../src/settings.js";
import type { FileSystem } from "../../src/sidecar/disk/atomic-file.js";
import { EpochCounter } from "../../src/sidecar/disk/epoch.js";
import { readKeysAndPrices, type SidecarContext } from "../../src/sidecar/inputs.js";
import type { Readings } from "../../src/sidecar/measure/reading.js";
import { probeKeysFromPrivate } from "../../src/sidecar/probe/probe-keys.js";
import type { ProbingDeps } from "../../src/sidecar/probe/probing.js";
import { createPublishing } from "../../src/sidecar/publish/create.js";
import { PublishTelemetry } from "../../src/sidecar/publish/publish-telemetry.js";
import type { RecordSigner } from "../../src/sidecar/publish/record-signer.js";
import { connectAgents } from "../../src/sidecar/self/agents.js";
import { Self } from "../../src/sidecar/self/self.js";
import { createView } from "../../src/sidecar/view/create.js";
import { createWatch } from "../../src/sidecar/watch/create.js";
import { identity } from "./records.js";
import type { wiredFeatures } from "./wired-features.js";
import { TELEMETRY, wiredProbe } from "./wired-probe.js";

export interface SidecarModel {
  /** The sidecar's keys are derived from this number. */
  number: number;
  clock: Clock;
  random: () => number;
  settings: Partial<CoreSettings>;
  /** There are two clients of one agent, so that the reads of one sidecar can count for those of many. */
  consul: Record<"forReading" | "forPublishing", ConsulApi>;
  prober: ProbingDeps["prober"];
  measure: () => Readings;
  /** Returns the link reports for the state record, given those that the sidecar has measured. */
  linksToSign: (own: readonly SignedLinkReport[]) => readonly SignedLinkReport[];
  /** The sidecar has written its state to KV before the usual time, because the state had changed. */
  onChangeWritten: () => void;
  /** Without this, the sidecar has only the loops of the core. */
  createFeatures?: typeof wiredFeatures | undefined;
}

const nothing = (): void => {};
const DEFAULT_SETTINGS: CoreSettings = {
  // An agent behind a Unix socket counts as this host's, whatever its address. The socket is never opened.
  ...resolveSettings({ flags: {}, env: { CONSUL_HTTP_ADDR: "unix:///simulated" }, hostname: "host", isRoot: true }),
  stateDir: "/simulated",
  // Scans include TCP tests, which would use the real network.
  probeScans: false,
};

export function wiredSidecar(model: SidecarModel) {
  const context = contextOf(model);
  const { settings, runtime, agents, self } = context;
  const { clock, prober } = model;
  // The signal never aborts. Each sidecar has its own, because a shared one would collect a listener for every sleep.
  const { signal } = new AbortController();
  setMaxListeners(0, signal);
  const telemetry = new PublishTelemetry(runtime, agents.consulHealth.health);
  telemetry.measured = nothing; // It reads the size of each record, which would make the signer sign them all.
  telemetry.wrote = (target, outcome, _error, why) => {
    if (target === "kv" && outcome === "written" && why === "changed") model.onChangeWritten();
  };
  const watch = createWatch(context, { onDuplicateKey: telemetry.onDuplicateKey, signal, fs: noDisk });
  const keys = probeKeysFromPrivate(self.identity.publicKey);
  const probe = wiredProbe({ prober, keys, settings, peerRecords: watch.peerRecords, clock, self });
  // The model leaves reputation out, so it neither scores the nodes nor signs observations.
  const { view, diagnosis } = createView(
    context,
    { watch, probe, remoteNodes: () => [], keepsAllLinks: () => false, signal },
    (views) => [...views],
  );
  const features = model.createFeatures?.({ ...context, watch, probe, view, diagnosis });
  const stateFields = () => {
    const { links: own = [], observations: _, ...fields } = probe.stateFields();
    const links = model.linksToSign(own);
    return links.length > 0 ? { links, ...fields } : fields;
  };
  const publishing = createPublishing(
    { ...context, agents: { ...agents, consul: asConnection(model.consul.forPublishing) } },
    {
      watch,
      probe: { ...probe, stateFields },
      diagnosis,
      telemetry,
      grpcPort: () => 0,
      contributions: [],
      formerKey: undefined,
    },
    {
      createCauses: () => ({ fields: async () => ({}) }),
      createReader: () => ({ read: async () => model.measure() }),
      createSigner: () => deferredSigner(self, clock),
    },
  );
  const loops: Loops = {
    ...watch.loops,
    ...probe.loops,
    ...publishing.loops,
    ...reconcileLoops(publishing.reconcilers, clock, agents.consulHealth.health),
    ...features?.loops,
  };
  return {
    key: self.key,
    probing: probe.probing,
    view,
    isIncidentWriter: () => features?.isWriter() === true,
    publishFirst: () => publishing.publishFirst(signal),
    /** Runs the product's loop of this name for ever. */
    run: async (name: string): Promise<unknown> => {
      const loop = loops[name];
      if (loop === undefined) throw new Error(`The sidecar has no loop "${name}".`);
      return loop(signal);
    },
  };
}

function contextOf({ number, clock, random, consul, ...model }: SidecarModel): SidecarContext {
  const settings = { ...DEFAULT_SETTINGS, ...model.settings };
  const runtime = { clock, random, backoff: () => new Backoff(random), version: "0.2.0", ...TELEMETRY };
  const agents = connectAgents(settings, runtime, () => asConnection(consul.forReading));
  const keys = identity(number);
  const own = { beaconId: beaconId(keys.publicKey), created: false, ...keys };
  const self = new Self(own, new EpochCounter(settings.stateDir, nothing, noDisk), [], settings, agents.problems);
  return { settings, inputs: readKeysAndPrices(settings, runtime, agents), runtime, agents, self };
}

/** The model of Consul has no sessions and no diagnostics, which watching, probing and publishing do not use. */
function asConnection(api: ConsulApi): ConsulConnection {
  return { address: "simulated", close: nothing, ...api } as ConsulConnection;
}

/** This fake file system discards all writes, so it is empty at every start. */
const noDisk = {
  openSync: (_: string, flags: number) => {
    if ((flags & 1) === 0 && flags !== 0) throw Object.assign(new Error("no such file"), { code: "ENOENT" });
    return 0;
  },
  writeSync: (_: number, bytes: Uint8Array) => bytes.length,
  lstatSync: () => ({}),
  fsyncSync: nothing,
  closeSync: nothing,
  renameSync: nothing,
  unlinkSync: nothing,
} as unknown as FileSystem;

/**
 * Returns a signer that signs a record only when its bytes are needed. Most states are never published, and signing
 * them would dominate the simulation's run time.
 */
export function deferredSigner({ identity: own, epoch, key: hex }: Self, clock: Clock): RecordSigner {
  const deferred = <R extends RecordHeader>(purpose: Purpose<R>, record: R): Verified<R> => {
    let bytes: Uint8Array | undefined;
    const sealed = () => (bytes ??= signRecord(purpose, record, own));
    return {
      record,
      key: { bytes: own.publicKey, hex },
      beaconId: own.beaconId,
      ageMs: 0,
      get sealed() {
        return sealed();
      },
      get signature() {
        return ibrl.v1.Envelope.decode(sealed()).signature;
      },
      get hash() {
        return hash("sha256", sealed());
      },
    } as Verified<R>;
  };
  const sign: RecordSigner["sign"] = ({ node, datacenter, nodeId, address }, readings, validityMs, fields) => {
    const header = { node, datacenter, ...epoch.next(), issuedAtMs: clock.nowMs(), validityMs };
    return {
      beacon: deferred(BEACON, { declaredReputation: 1, ...header, ...readings }),
      state: deferred(STATE, { nodeId, address, ...header, ...fields }),
    };
  };
  return { sign } as RecordSigner;
}
