/**
 * Builds the parts that read and verify the records of other nodes. The sidecar always reads the records of its probe
 * peers (peer-records.ts). It reads the whole cluster only on demand (on-demand-watch.ts).
 */
import { join } from "node:path";
import { readUpTo, SMALL_FILE_BYTES } from "../../agents/read-file.js";
import { EVENT_NAME } from "../../beacon/records/consul-documents.js";
import type { Signed } from "../../beacon/records/envelope.js";
import type { Beacon } from "../../beacon/records/record.js";
import { AllowListStore } from "../../beacon/trust/allow-list.js";
import { PinStore } from "../../beacon/trust/pins.js";
import { Registry } from "../../beacon/trust/registry.js";
import { TRUST_STATES, type TrustState } from "../../beacon/trust/trust-state.js";
import { TrustPolicy } from "../../beacon/trust/trust-policy.js";
import { type Loops, onTick } from "../../runtime/loops.js";
import type { Reconcilers } from "../../runtime/reconcilers.js";
import { readPrivate, removeLeftovers, writeAtomically } from "../disk/atomic-file.js";
import { readEvidence, writeEvidence } from "../disk/evidence-file.js";
import { PinFile } from "../disk/pin-file.js";
import { removeObsoleteFiles } from "../earlier-releases.js";
import type { SidecarContext } from "../inputs.js";
import { DuplicateKeyGuard, type DuplicateKeyListener } from "./duplicate-key-guard.js";
import { ClockTelemetry } from "./clock-telemetry.js";
import { WatchTelemetry } from "./watch-telemetry.js";
import { EvidenceStore } from "./evidence-store.js";
import { ALLOW_LIST_FILE, AllowListWatch } from "./allow-list-watch.js";
import { OnDemandWatch } from "./on-demand-watch.js";
import { syncPinOf } from "./catalog.js";
import { ClockWatch } from "./clock-watch.js";
import { CopiedStateDirCheck } from "./copied-folder.js";
import { eventFeed, essentialEvents } from "./event-feed.js";
import { SelfCheck } from "./self-check.js";
import { PeerRecords } from "./peer-records.js";
import { RecordIntake } from "./record-intake.js";
import { RotationReader } from "./rotation-reader.js";
import { StateStore } from "./state-store.js";
import { Watcher } from "./watcher.js";

export interface Watch {
  registry: Registry;
  pins: PinStore;
  trust: TrustPolicy;
  states: StateStore;
  demand: OnDemandWatch;
  peerRecords: PeerRecords;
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
}

const EVENTS_MS = 1_000;
const EVENTS_UNWATCHED_MS = 15_000;
const SWEEP_MS = 1_000;
const SWEEP_UNWATCHED_MS = 5_000;

/** Throws StateError. */
export function createWatch(
  { settings, inputs, runtime, agents, self }: SidecarContext,
  { onDuplicateKey, signal }: WatchDeps,
): Watch {
  const { stateDir } = settings;
  const { clock, logger, metrics, backoff, random } = runtime;
  const { consul, consulHealth: sources } = agents;
  const telemetry = new WatchTelemetry(runtime, sources);

  const pinFile = new PinFile(stateDir);
  const pins = new PinStore(pinFile.read(), (all) => {
    try {
      pinFile.write(all);
    } catch (error) {
      const until = "until then, a restart forgets the new ones";
      logger.error({ err: error }, `could not write the pinned keys to disk: trying again each minute, ${until}`);
    }
  });
  const lists = new AllowListStore(inputs.operatorKeys);
  if (settings.allowListFile !== "" && !lists.hasOperator)
    logger.warn({ file: settings.allowListFile }, "--allow-list has no effect without --operator-key");
  const trust = new TrustPolicy(settings.trustMode, pins, lists, () => clock.nowMs());
  metrics.setTrustMode(trust.mode);
  if (trust.mode === "open") logger.warn({}, 'trust mode is "open": all nodes are shown as unverified');
  const evidence = new EvidenceStore({
    kept: readEvidence(stateDir),
    write: (all) => writeEvidence(stateDir, all),
    clock,
    metrics,
    logger,
  });
  const registry = new Registry(trust, (found) => evidence.keep(found));
  const clocks = new ClockWatch(clock, self);
  const clockTelemetry = new ClockTelemetry({ metrics, logger, clocks, problems: self.problems });
  const timed = (beacon: Signed<Beacon>) => clocks.observe(beacon, trust.trustOf(beacon).by !== undefined);
  const states = new StateStore(
    consul,
    clock,
    (node, rejection) => telemetry.rejected("kv", node, rejection),
    (earlier, later) => registry.reportEquivocation(earlier, later),
    (key) => logger.warn({ key }, "a key for a known trouble has no effect: its value must be a date as YYYY-MM-DD"),
  );
  const rotations = new RotationReader();
  const learnPin = async (of: { node: string; datacenter: string }, until: AbortSignal) =>
    telemetry.watcher.followed(
      await syncPinOf(consul, of, { pins, rotations }, { consistency: "stale", signal: until }),
    );
  const peerRecords = new PeerRecords({ consul, clock, self, states, trust, learnPin });
  const duplicates = new DuplicateKeyGuard(
    {
      consul,
      random,
      self,
      copied: new CopiedStateDirCheck({ consul, clock, self, peerRecords }),
      keep: (found) => evidence.keep(found),
      found: onDuplicateKey,
    },
    clock,
  );
  const intake = new RecordIntake(registry, clock, {
    ...telemetry.intake,
    untimely: timed,
    verified: (beacon) => {
      duplicates.observe(beacon);
      timed(beacon);
    },
  });
  const ownPlace = new SelfCheck({ consul, clock, self, peerRecords, intake, learnPin });

  const audience = new OnDemandWatch(clock);
  let hasAudience = false;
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
  const resync = () => void watcher.resync(signal).catch((error: unknown) => sources.reportRead("catalog", error));
  const events = eventFeed(
    {
      consul,
      clock,
      backoff: backoff(),
      choose: (events) => {
        metrics.eventsReceived.inc(events.length);
        return hasAudience ? events : essentialEvents(events, self.key);
      },
      onEvent: ({ payload }) => {
        sources.reportRead("events", undefined);
        // An event has no owning node to check against, because any member of the gossip pool can send one.
        if (self.nodeRef !== undefined)
          intake.accept(payload, { carrier: "event", datacenter: self.nodeRef.datacenter });
      },
      onGap: () => {
        metrics.eventGaps.inc();
        if (hasAudience) resync();
      },
      onError: (error) => sources.reportRead("events", error),
      // Each read fetches the whole event buffer of 100 kB. Without the cluster watch, events serve only to detect
      // wrong clocks and duplicate keys, so they are read less often.
      intervalMs: () => (hasAudience ? EVENTS_MS : EVENTS_UNWATCHED_MS),
    },
    EVENT_NAME,
  );
  const allowList = new AllowListWatch({
    consul,
    clock,
    self,
    lists,
    backoff: backoff(),
    disk: {
      read: () => readPrivate(join(stateDir, ALLOW_LIST_FILE)),
      write: (document) => void writeAtomically(join(stateDir, ALLOW_LIST_FILE), document),
    },
    file: () => (settings.allowListFile === "" ? null : readUpTo(settings.allowListFile, SMALL_FILE_BYTES)),
    metrics,
    logger,
    health: sources.health("consul allow-list"),
  });

  const sweep = () => {
    metrics.registrySweeps.inc();
    trust.correctPins();
    if (hasEditedPins()) {
      peerRecords.forget();
      if (hasAudience) resync();
    }
    clockTelemetry.check();
    telemetry.swept(registry.sweep(clock.monoMs()));
    if (!hasAudience) states.keepOnly(peerRecords);
    // Without the cluster watch, the registry has only this node, so the peers are added.
    metrics.setNodes(
      countByTrust([
        ...registry.nodes().map((node) => registry.trustOf(node, clock.monoMs()).trust),
        ...(hasAudience ? [] : peerRecords.trust()),
      ]),
    );
    telemetry.flush();
  };
  /** Waits until the node has joined, because the datacenter is unknown before that. */
  const joined = async (until: AbortSignal): Promise<void> => {
    while (self.nodeRef === undefined && !until.aborted) await clock.sleep(200, until);
  };
  const hasEditedPins = (): boolean => {
    try {
      const edited = pinFile.readIfEdited();
      if (edited === undefined) return false;
      pins.replace(edited);
      logger.info({ pins: edited.length }, "pins were changed on disk: using them");
      return true;
    } catch (error) {
      logger.error({ err: error }, "could not read the changed pins: still using the old ones");
      return false;
    }
  };
  return {
    registry,
    pins,
    trust,
    states,
    demand: audience,
    peerRecords,
    duplicates,
    evidence,
    watcher,
    reconcilers: {
      "pinned keys on disk": async () => {
        if (pinFile.needsRewrite) pinFile.write(pins.all());
      },
      "temporary files": async () => {
        removeLeftovers(stateDir, clock.nowMs());
        removeObsoleteFiles(stateDir);
      },
    },
    loops: {
      sources: onTick(
        clock,
        () => sources.pollIntervalMs,
        (until) => sources.look(until),
      ),
      "own place": onTick(clock, settings.measureIntervalMs, (until) => ownPlace.check(until), {
        onResult: sources.health("consul own record").onResult,
      }),
      watcher: (until) =>
        audience.serve(async (attending) => {
          hasAudience = true;
          await joined(attending);
          await watcher.run(attending);
          watcher.forget();
          hasAudience = false;
        }, until),
      events: (until) => joined(until).then(() => events(until)),
      sweep: onTick(clock, () => (hasAudience ? SWEEP_MS : SWEEP_UNWATCHED_MS), sweep),
      "allow-list": lists.hasOperator ? (until) => joined(until).then(() => allowList.run(until)) : undefined,
    },
  };
}

function countByTrust(nodes: readonly TrustState[]): Record<TrustState, number> {
  const counts = Object.fromEntries(TRUST_STATES.map((trust) => [trust, 0])) as Record<TrustState, number>;
  for (const trust of nodes) counts[trust] += 1;
  return counts;
}
