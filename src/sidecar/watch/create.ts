/**
 * Builds the parts that read and verify the records of other nodes. The sidecar always reads the records of its probe
 * peers (peer-records.ts). It reads the whole cluster only on demand (on-demand-watch.ts).
 */
import { join } from "node:path";
import { readFileUpTo, MAX_SMALL_FILE_BYTES } from "../../base/node/read-file.js";
import type { Signed } from "../../beacon/records/envelope.js";
import type { Beacon, RecordHeader } from "../../beacon/records/record.js";
import { AllowListStore } from "../../beacon/trust/allow-list.js";
import type { PinStore } from "../../beacon/trust/pins.js";
import { type Carrier, Registry } from "../../beacon/trust/registry.js";
import { TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { type Loops, onTick, type Reconcilers } from "../../runtime/loops.js";
import { type FileSystem, readPrivateFile, removeStaleTemporaryFiles, writeAtomically } from "../disk/atomic-file.js";
import { readEvidence, writeEvidence } from "../disk/evidence-file.js";
import { PinFile } from "../disk/pin-file.js";
import type { SidecarContext } from "../inputs.js";
import type { NodeRef } from "../self/self.js";
import { DuplicateKeyGuard, type DuplicateKeyListener, SelfCheck } from "./duplicates/duplicate-key-guard.js";
import { ClockTelemetry } from "./clocks/clock-telemetry.js";
import { WatchTelemetry } from "./watch-telemetry.js";
import { EvidenceStore } from "./trust/evidence-store.js";
import { ALLOW_LIST_FILE, AllowListWatch } from "./trust/allow-list-watch.js";
import { OnDemandWatch } from "./cluster/on-demand-watch.js";
import { syncNodePin } from "./catalog.js";
import { ClockClaims } from "./clocks/clock-claims.js";
import { ClockSampler } from "./clocks/clock-sampler.js";
import { ClockWatch } from "./clocks/clock-watch.js";
import { CopiedStateDirCheck } from "./duplicates/copied-state-dir.js";
import { beaconEventLoop } from "./cluster/beacon-events.js";
import { PeerRecords } from "./peer-records.js";
import { RecordIntake } from "./records/record-intake.js";
import { RotationReader } from "./trust/rotation-reader.js";
import { StateStore } from "./records/state-store.js";
import { SavedPins } from "./trust/saved-pins.js";
import { Sweeper } from "./sweeper.js";
import { Watcher } from "./cluster/watcher.js";
import { WatcherLoop } from "./cluster/watcher-loop.js";

export interface WatchParts {
  registry: Registry;
  pins: PinStore;
  trust: TrustPolicy;
  /** Reads the allow-list, and returns true if it has the node. Rejects with ConsulError. */
  isListed: (node: NodeRef, signal: AbortSignal) => Promise<boolean>;
  states: StateStore;
  demand: OnDemandWatch;
  peerRecords: PeerRecords;
  clockClaims: ClockClaims;
  duplicates: DuplicateKeyGuard;
  evidence: EvidenceStore;
  watcher: Watcher;
  reconcilers: Reconcilers;
  loops: Loops;
}

export interface WatchDeps {
  onDuplicateKey: DuplicateKeyListener;
  /** The signal aborts when the sidecar stops, and cancels reads that run outside the loops. */
  signal: AbortSignal;
  /** A simulation keeps the pins and the evidence on a disk of its own. */
  fs?: FileSystem;
}

const JOIN_POLL_INTERVAL_MS = 200;

/** Throws StateError. */
export function createWatch(
  { settings, inputs, runtime, agents, self }: SidecarContext,
  { onDuplicateKey, signal, fs }: WatchDeps,
): WatchParts {
  const { stateDir } = settings;
  const { clock, logger, metrics, backoff, random } = runtime;
  const { consul, consulHealth } = agents;
  const telemetry = new WatchTelemetry(runtime, consulHealth);

  // These parts decide which keys are trusted.
  const savedPins = new SavedPins(new PinFile(stateDir, fs), logger);
  const pins = savedPins.store;
  pins.onSuccession(({ stored, next }) =>
    logger.info(
      { node: next.node, from: stored.publicKey, to: next.publicKey },
      "a new machine has taken a node's name: its key is pinned",
    ),
  );
  const lists = new AllowListStore(inputs.operatorKeys);
  if (settings.allowListFile !== "" && !lists.hasOperator)
    logger.warn({ file: settings.allowListFile }, "--allow-list has no effect without --operator-key");
  const trust = new TrustPolicy(
    settings.trustMode,
    pins,
    lists,
    () => clock.nowMs(),
    settings.isViewer ? "command" : settings.isNomadTask ? "nomad-task" : "service",
  );
  metrics.setTrustMode(trust.mode);
  if (trust.mode === "open") logger.warn({}, 'trust mode is "open": all nodes are shown as unverified');

  // These parts verify and hold records, and read those of the probe peers and of this node.
  const evidence = new EvidenceStore({
    kept: readEvidence(stateDir, fs),
    write: (all) => writeEvidence(stateDir, all, fs),
    clock,
    metrics,
    logger,
  });
  const registry = new Registry(trust, (found) => evidence.keep(found));
  const clocks = new ClockWatch(clock, self);
  const clockTelemetry = new ClockTelemetry({ metrics, logger, clocks, problems: self.problems });
  const observeClock = (signed: Signed<RecordHeader>, isBacklog: boolean): void => {
    const isTrusted = registry.knowsKey(signed);
    clocks.observe(signed, isTrusted, isBacklog);
    if (isTrusted) clockClaims.observe(signed.record, isBacklog);
  };
  const states = new StateStore(consul, clock, {
    onRejected: (node, rejection) => telemetry.rejected("kv", node, rejection),
    onEquivocation: (earlier, later) => registry.reportEquivocation(earlier, later),
    onUndated: (key) =>
      logger.warn({ key }, "ignoring a KV key that marks a fault as known: its value must be a date as YYYY-MM-DD"),
  });
  const rotations = new RotationReader();
  const syncPin = async (node: NodeRef, until: AbortSignal) => {
    const followed = await syncNodePin(consul, node, { pins, rotations }, { consistency: "stale", signal: until });
    telemetry.watcher.followed(followed);
  };
  const onCrowded = () =>
    logger.warn(
      { advice: "Run `hypercore cluster prune` once an hour." },
      "KV has many records of nodes that are gone",
    );
  const onState = (state: Signed<RecordHeader>): void => {
    if (registry.knowsKey(state)) clockClaims.observe(state.record, true);
  };
  const peerRecords = new PeerRecords({ consul, clock, self, states, trust, syncPin, onCrowded, onState });
  const clockClaims = new ClockClaims({ clock, self, peerRecords });
  const duplicates = new DuplicateKeyGuard({
    consul,
    clock,
    random,
    self,
    copied: new CopiedStateDirCheck({ consul, clock, self, peerRecords }),
    keepEvidence: (found) => evidence.keep(found),
    onDuplicateKey,
  });
  const clockSampler = new ClockSampler({ consul, clock, backoff, self, peerRecords, syncPin, onState: observeClock });
  const sampleClock = (beacon: Signed<Beacon>, carrier: Carrier): void => {
    if (carrier === "event") clockSampler.noteEvent(beacon.record.node);
    observeClock(beacon, carrier === "meta" && watcher.isLoading);
  };
  const intake = new RecordIntake(registry, clock, {
    accepted: telemetry.intake.accepted,
    rejected: telemetry.intake.rejected,
    untimely: sampleClock,
    verified: (beacon, carrier) => {
      duplicates.observe(beacon);
      sampleClock(beacon, carrier);
    },
  });
  const selfCheck = new SelfCheck({ consul, clock, self, peerRecords, intake, syncPin });

  // These parts watch the whole cluster. They start after the node has joined, because they need its datacenter.
  const untilJoined = async (until: AbortSignal): Promise<void> => {
    while (!self.joined && !until.aborted) await clock.sleep(JOIN_POLL_INTERVAL_MS, until);
  };
  const demand = new OnDemandWatch(clock);
  const watcher = new Watcher({
    consul,
    clock,
    self,
    registry,
    pins,
    intake,
    rotations,
    backoff: backoff(),
    observer: telemetry.watcher,
  });
  const watcherLoop = new WatcherLoop({
    demand,
    watcher,
    untilJoined,
    onResyncError: (error) => consulHealth.reportRead("catalog", error),
    signal,
  });
  const events = beaconEventLoop({
    consul,
    consulHealth,
    clock,
    backoff: backoff(),
    metrics,
    self,
    intake,
    watcherLoop,
  });
  const allowList = new AllowListWatch({
    consul,
    clock,
    self,
    lists,
    backoff: backoff(),
    disk: {
      read: () => readPrivateFile(join(stateDir, ALLOW_LIST_FILE)),
      write: (document) => void writeAtomically(join(stateDir, ALLOW_LIST_FILE), document),
    },
    file: () => (settings.allowListFile === "" ? null : readFileUpTo(settings.allowListFile, MAX_SMALL_FILE_BYTES)),
    metrics,
    logger,
    health: consulHealth.health("consul allow-list"),
  });
  const sweeper = new Sweeper({
    clock,
    metrics,
    trust,
    savedPins,
    registry,
    states,
    peerRecords,
    watcherLoop,
    clockTelemetry,
    telemetry,
  });

  return {
    registry,
    pins,
    trust,
    isListed: async ({ node, datacenter }, until) => {
      if (lists.hasOperator) await allowList.refresh(datacenter, until);
      return trust.isListed(node, datacenter);
    },
    states,
    demand,
    peerRecords,
    clockClaims,
    duplicates,
    evidence,
    watcher,
    reconcilers: {
      "pinned keys on disk": async () => savedPins.reconcile(),
      "temporary files": async () => {
        removeStaleTemporaryFiles(stateDir, clock.nowMs());
      },
    },
    loops: {
      sources: onTick(
        clock,
        () => consulHealth.pollIntervalMs,
        (until) => consulHealth.poll(until),
      ),
      "own place": settings.isController
        ? undefined
        : onTick(clock, settings.measureIntervalMs, (until) => selfCheck.check(until), {
            onResult: consulHealth.health("consul own record").onResult,
          }),
      watcher: (until) => watcherLoop.run(until),
      events: (until) => untilJoined(until).then(() => events(until)),
      clocks: (until) => clockSampler.run(until),
      sweep: onTick(
        clock,
        () => sweeper.intervalMs,
        () => sweeper.sweep(),
      ),
      "allow-list": lists.hasOperator ? (until) => untilJoined(until).then(() => allowList.run(until)) : undefined,
    },
  };
}
