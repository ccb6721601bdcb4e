/** Builds the incidents feature: the election of the writer, the writer's rounds, and the calls that list incidents. */
import { ConsulError } from "../../agents/consul/api.js";
import { ROUND_INTERVAL_MS } from "../../beacon/incidents/waits.js";
import type { Core, Feature } from "../../feature.js";
import { onTick } from "../../runtime/loops.js";
import { incidentCalls } from "./calls.js";
import { Lease } from "./lease.js";
import { createIncidentMetrics } from "./metrics.js";
import { Notifier } from "./notify/notifier.js";
import { postMessage } from "./notify/post.js";
import { clusterObserver } from "./observer.js";
import type { Webhook } from "./settings.js";
import { IncidentStore } from "./store/incident-store.js";
import { Writer, type WriterDeps } from "./writer.js";

/** In a larger cluster, a round takes place at every second tick, because the diagnosis costs more. */
const LARGE_CLUSTER_NODES = 300;
/** A node counts as having a finding for this long afterwards, so that the lease does not go back and forth. */
const FINDING_MEMORY_MS = 300_000;
/** A writer that has been unable to read the cluster for this long lets another sidecar take over. */
const BLIND_AFTER_MS = 30_000;

export function createIncidents(core: Core, settings: { incidents: boolean; webhook: Webhook | undefined }): Feature {
  const { self, watch } = core;
  const { clock, random, logger, metrics } = core.runtime;
  const { consul, consulHealth } = core.agents;
  const calls = [incidentCalls({ consul, clock, datacenter: () => self.nodeRef?.datacenter })];
  const { isIncidentWriter } = createIncidentMetrics(metrics.registry);
  if (!settings.incidents && settings.webhook !== undefined)
    logger.warn({}, "this sidecar sends no notifications, because it runs with --no-incidents");
  if (!settings.incidents) return { loops: {}, calls };

  const signing = () => {
    const state = self.records?.state;
    return state !== undefined && watch.trust.trustOf(state).by !== undefined ? self.signing : undefined;
  };
  const sidecars = (): number => watch.peerRecords.nodes?.size ?? 0;
  let [findingAtMs, observedAtMs] = [Number.NEGATIVE_INFINITY, 0];
  const hasFinding = (): boolean => {
    const nowMs = clock.monoMs();
    if (!lease.isHeld) observedAtMs = nowMs;
    if (core.diagnosis.current?.state === "bad" || nowMs - observedAtMs > BLIND_AFTER_MS) findingAtMs = nowMs;
    return nowMs - findingAtMs < FINDING_MEMORY_MS;
  };
  // The lease reports a missing right to write, and the core reports every other problem with the token.
  const logResult = (dependency: string) => {
    const { onResult } = consulHealth.health(dependency);
    return (error: unknown) => void ((error instanceof ConsulError && error.code === "permission") || onResult(error));
  };
  const { webhook } = settings;
  const notifier =
    webhook &&
    new Notifier({
      clock,
      random,
      logger,
      sender: () => self.nodeRef,
      outages: () => consulHealth.outages(),
      post: (message, signal) => postMessage(webhook, message, { signal }),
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
    offer: () => ({ canNotify: notifier !== undefined, hasFinding: hasFinding() }),
    onResult: logResult("consul incident writer"),
  });
  const observeCluster = clusterObserver(core);
  const observe: WriterDeps["observe"] = async (signal) => {
    const observation = await observeCluster(signal);
    if (observation !== undefined) observedAtMs = clock.monoMs();
    return observation;
  };
  const writer: Writer = new Writer({
    lease,
    store: new IncidentStore(consul),
    clock,
    logger,
    signing,
    observe,
    notifier,
  });
  const round = (signal: AbortSignal): Promise<void> => {
    isIncidentWriter.set(Number(lease.isHeld));
    return writer.round(signal);
  };
  const intervalMs = (): number => ROUND_INTERVAL_MS * (sidecars() > LARGE_CLUSTER_NODES ? 2 : 1);
  return {
    calls,
    loops: {
      "incident writer": (signal) => lease.run(signal),
      incidents: onTick(clock, intervalMs, round, { onResult: logResult("consul incidents") }),
      notifications: (signal) => notifier?.run(signal),
    },
  };
}
