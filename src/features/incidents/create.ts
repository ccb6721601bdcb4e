/** Builds the incidents feature: the election of the writer, the writer's rounds, and the calls that list incidents. */
import { ConsulError } from "../../agents/consul/api.js";
import { Gaps } from "../../beacon/incidents/gaps.js";
import { ROUND_INTERVAL_MS } from "../../beacon/incidents/waits.js";
import type { Core, Feature } from "../../feature.js";
import { onTick } from "../../runtime/loops.js";
import { testTcpPort } from "../../sidecar/self/tcp-test.js";
import { signedStateOf } from "../../sidecar/watch/records/state-store.js";
import { incidentCalls } from "./calls.js";
import { Lease, type Offer } from "./lease.js";
import { createIncidentMetrics } from "./metrics.js";
import { FailureNotices } from "./notify/failure-notices.js";
import { LeaderMessages } from "./notify/leader-messages.js";
import { NoticeFile } from "./notify/notice-file.js";
import { Notifier } from "./notify/notifier.js";
import { postMessage } from "./notify/post.js";
import { clusterObserver, type ObservedNetwork, readAllNodes } from "./observer.js";
import type { incidentSettings } from "./settings.js";
import { Departures } from "./store/departures.js";
import { IncidentStore } from "./store/incident-store.js";
import { LeavingServers } from "./store/leaving-servers.js";
import { RosterKeeper } from "./store/roster-keeper.js";
import { Writer } from "./writer.js";

/** In a larger cluster, a round takes place at every second tick, because the diagnosis costs more. */
const LARGE_CLUSTER_NODES = 300;
/** A node counts as having a finding for this long afterwards, so that the lease does not go back and forth. */
const FINDING_MEMORY_MS = 300_000;
/** A writer that has completed no round for this long lets another sidecar take over. */
const BLIND_AFTER_MS = 45_000;
/** After a restart of its agent, Consul reports a node as failed for a shorter time. */
const REPORTED_DOWN_AFTER_MS = 20_000;
/** A writer that has failed asks for another turn after this time, in which a few others have had theirs. */
const FAILURE_MEMORY_MS = 200_000;
/** No message waits this long for a receiver that works. */
const OVERDUE_AFTER_MS = 120_000;

export interface Incidents extends Feature {
  isWriter: () => boolean;
  /** Returns the network as the writer's last round saw it, but only once. */
  takeNetwork: () => ObservedNetwork | undefined;
}

export function createIncidents(
  core: Core,
  settings: ReturnType<typeof incidentSettings>,
  { post, observe } = { post: postMessage, observe: clusterObserver(core) },
): Incidents {
  const { self, watch, view } = core;
  const { clock, random, logger, metrics } = core.runtime;
  const { consul, consulHealth } = core.agents;
  const isStarting = () => self.node === undefined;
  const calls = [incidentCalls({ consul, clock, datacenter: () => self.nodeRef?.datacenter, isStarting })];
  const { isIncidentWriter, unsentAge } = createIncidentMetrics(metrics.registry);
  if (!settings.incidents && settings.webhook !== undefined)
    logger.warn({}, "this sidecar sends no notifications, because it runs with --no-incidents");
  if (settings.emptyWebhookFile !== undefined)
    logger.warn(
      { file: settings.emptyWebhookFile },
      "this sidecar sends no notifications, because its --notify-url-file is empty",
    );
  if (!settings.incidents) return { loops: {}, calls, isWriter: () => false, takeNetwork: () => undefined };

  const signing = () => {
    const state = self.records?.state;
    return state !== undefined && watch.trust.trustOf(state).by !== undefined ? self.signing : undefined;
  };
  const sidecars = (): number => watch.peerRecords.nodes?.size ?? 0;
  let [findingAtMs, failedAtMs, waitedAtMs] = [Number.NEGATIVE_INFINITY, Number.NEGATIVE_INFINITY, 0];
  const isBlind = (): boolean => {
    if (!lease.isHeld) waitedAtMs = clock.monoMs();
    return clock.monoMs() - Math.max(waitedAtMs, writer.recordedAtMs) > BLIND_AFTER_MS;
  };
  // A sidecar lists its own node as alive whatever Consul reports, so only another one can record a loss of its gossip.
  let reportedUpAtMs = 0;
  const isReportedDown = (): boolean => {
    const fault = watch.registry.sidecars?.get(self.nodeRef?.node ?? "");
    if (!lease.isHeld || fault?.what !== "node-down") reportedUpAtMs = clock.monoMs();
    return clock.monoMs() - reportedUpAtMs > REPORTED_DOWN_AFTER_MS;
  };
  const offer = (): Offer => {
    const nowMs = clock.monoMs();
    if (isReportedDown() || core.diagnosis.current?.state === "bad") findingAtMs = nowMs;
    if (isBlind() || self.problems.has("clock") || notifier?.isFailing) failedAtMs = nowMs;
    const hasFailed = nowMs - failedAtMs < FAILURE_MEMORY_MS;
    const hasFinding = hasFailed || nowMs - findingAtMs < FINDING_MEMORY_MS;
    return { canNotify: notifier !== undefined, hasFailed, hasFinding };
  };
  // The lease reports a missing right to write, and the core reports every other problem with the token.
  const logResult = (dependency: string) => {
    const { onResult } = consulHealth.health(dependency);
    return (error: unknown) => {
      if (!(error instanceof ConsulError && error.code === "permission")) onResult(error);
    };
  };
  const { webhook } = settings;
  if (webhook?.proxyProblem !== undefined)
    logger.warn({ reason: webhook.proxyProblem }, "sending notifications without a proxy");
  const notifier =
    webhook &&
    new Notifier({
      clock,
      random,
      logger,
      sender: () => self.nodeRef,
      outages: () => view.outages(),
      post: (message, signal) => post(webhook, message, { signal }),
      // If this write fails, the next round repeats it.
      onSent: (ids, signal) => writer.storeSent(ids, signal).catch(() => {}),
      onResult: consulHealth.health("webhook").onResult,
    });
  const lease: Lease = new Lease({
    consul,
    clock,
    random,
    logger,
    signing,
    sidecars,
    offer,
    hasFailureToTell: () => {
      const { evictions, leaderlessSinceMs, notices } = self.records?.state?.record ?? {};
      return (evictions ?? leaderlessSinceMs ?? notices) !== undefined;
    },
    onResult: logResult("consul incident writer"),
  });
  const departures = createDepartures(core, lease);
  const gaps = new Gaps();
  const store = new IncidentStore(consul);
  let network: ObservedNetwork | undefined;
  const writer: Writer = new Writer({
    lease,
    store,
    clock,
    logger,
    signing,
    observe: async (signal) => {
      const observation = await observe(signal);
      if (observation === undefined) return undefined;
      ({ network } = observation);
      const gap = await gaps.gapOf(lease.lapse, async () => (await view.peek()) ?? []);
      return {
        gap,
        ...observation,
        ...(await departures.unplanned(observation, self.nodeRef?.datacenter ?? "", signal)),
      };
    },
    notifier,
  });
  const unsentAgeMs = (): number => Math.max(0, clock.nowMs() - (notifier?.unsentSinceMs ?? Infinity));
  const round = (signal: AbortSignal): Promise<void> => {
    isIncidentWriter.set(lease.isHeld && clock.monoMs() - writer.recordedAtMs < BLIND_AFTER_MS);
    unsentAge.set(notifier && unsentAgeMs() / 1_000);
    gaps.observe(view.outages(), clock.nowMs());
    return writer.round(signal);
  };
  const intervalMs = (): number => ROUND_INTERVAL_MS * (sidecars() > LARGE_CLUSTER_NODES ? 2 : 1);
  return {
    calls,
    isWriter: () => lease.isHeld,
    takeNetwork: () => {
      const taken = network;
      network = undefined;
      return taken;
    },
    publishes: { stateFields: () => (unsentAgeMs() > OVERDUE_AFTER_MS ? { hasOverdueMessage: true } : {}) },
    loops: {
      "incident writer": (signal) => lease.run(signal),
      incidents: onTick(clock, intervalMs, round, { onResult: logResult("consul incidents") }),
      roster: onTick(clock, ROUND_INTERVAL_MS, rosterRound(core, lease), {
        onResult: logResult("consul roster"),
      }),
      departures: onTick(clock, intervalMs, (signal) => departures.round(signal), {
        // The core reports an agent that is down. Meanwhile, each vanished client is reported.
        onResult: (error) => error && logger.debug({ err: error }, "could not check for departed clients"),
      }),
      "own failures":
        notifier &&
        onTick(clock, intervalMs, failuresRound(core, notifier), { onResult: logResult("consul own failures") }),
      "leader messages":
        notifier &&
        onTick(clock, intervalMs, leaderRound(core, notifier, store), {
          onResult: logResult("consul leader messages"),
        }),
      notifications: (signal) => notifier?.run(signal),
    },
  };
}

function failuresRound(core: Core, notifier: Notifier): () => Promise<void> {
  const { clock, logger } = core.runtime;
  const notices = new FailureNotices({
    notifier,
    file: new NoticeFile({ stateDir: core.settings.stateDir, logger }),
    sender: () => core.self.nodeRef,
    outages: () => core.view.outages(),
    nodes: () => readAllNodes(core),
    clock,
  });
  return () => notices.round();
}

function leaderRound({ agents, self, runtime }: Core, notifier: Notifier, store: IncidentStore) {
  const messages = new LeaderMessages({
    consul: agents.consul,
    notifier,
    sender: () => self.nodeRef,
    incidents: () => store.incidents(),
    clock: runtime.clock,
  });
  return (signal: AbortSignal) => messages.round(signal);
}

async function readCatalog({ self, watch, agents }: Core) {
  const [datacenter, { sidecars }] = [self.nodeRef?.datacenter, watch.registry];
  if (datacenter === undefined || sidecars === undefined || !agents.consulHealth.isCatalogCurrent) return undefined;
  return { datacenter, sidecars, nodes: await watch.watcher.nodes() };
}

function createDepartures(core: Core, lease: Lease): Departures {
  const { self, watch, agents, runtime } = core;
  return new Departures({
    consul: agents.consul,
    nomad: agents.nomad,
    clock: runtime.clock,
    logger: runtime.logger,
    lease,
    readCatalog: () => readCatalog(core),
    ownClientId: () => self.records?.state?.record.nomadNodeId,
    lastStateOf: (node) => {
      const state = signedStateOf(watch.states.get(node));
      return state !== undefined && watch.registry.knowsKey(state) ? state : undefined;
    },
  });
}

function rosterRound(core: Core, lease: Lease) {
  const { self, watch } = core;
  const { consul, consulHealth } = core.agents;
  const { clock } = core.runtime;
  const leaving = new LeavingServers({
    consul,
    self,
    isAgentRunning: async ({ address, port }) =>
      port !== undefined && (await testTcpPort({ address, port })).result === "connected",
  });
  const hasHadServersSince = (atMs: number) => consulHealth.hasHadServersSince(atMs);
  const keeper = new RosterKeeper({
    consul,
    clock,
    lease,
    trust: watch.trust,
    leaving,
    readCatalog: () => readCatalog(core),
    hasHadServersSince,
  });
  return async (signal: AbortSignal): Promise<void> => {
    await keeper.round(signal);
    // The sidecars on servers watch each other, because the one that leaves can have been the writer.
    const agent = !lease.isHeld && consulHealth.agent?.isServer ? await consulHealth.poll(signal) : undefined;
    if (agent !== undefined) await leaving.updateIfResized(agent.lanMembers, signal);
  };
}
