/** Stores the zones' history while this sidecar is the writer of the incidents. Each step causes at most one Raft write. */
import type { ConsulApi, KvOperation } from "../../agents/consul/api.js";
import { applyInOrder, deleteOperations } from "../../agents/consul/kv-transactions.js";
import type { Clock } from "../../runtime/clock.js";
import type { SigningContext } from "../../sidecar/self/self.js";
import type { ObservedNetwork } from "../incidents/observer.js";
import { type CollectedStep, StepCollector } from "./collector.js";
import {
  dayDocument,
  dayKey,
  DAYS_IN_STEPS,
  emptyDay,
  historyPrefix,
  inHours,
  isDayKey,
  KEPT_DAYS,
  verifyDay,
  withStep,
} from "./day.js";
import { STEP_MS } from "./step.js";

export interface RecorderDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">;
  clock: Pick<Clock, "nowMs">;
  /** Returns what the writer has seen since the last call, if anything. */
  takeNetwork: () => ObservedNetwork | undefined;
  /** Returns undefined while this sidecar must not write. */
  signing: () => SigningContext | undefined;
  publishIntervalMs: () => number;
  probeIntervalMs: number;
}

/** A written record reaches the writer within this time, which includes the catalog's window. */
const DELIVERY_MS = 20_000;
/** During a shorter outage of Consul the steps stay open, because the first reports after it still cover them. */
const BLIND_WAIT_MS = 2 * STEP_MS;
const MAX_UNSTORED_STEPS = 12;

export class Recorder {
  readonly #collector: StepCollector;
  #unstored: CollectedStep[] = [];

  constructor(private readonly deps: RecorderDeps) {
    this.#collector = new StepCollector(deps.probeIntervalMs);
  }

  /** Rejects with ConsulError, and then stores the step in a later round. */
  async round(signal: AbortSignal): Promise<void> {
    const { clock, takeNetwork, publishIntervalMs } = this.deps;
    const network = takeNetwork();
    if (network !== undefined) this.#collector.add(network);
    const waitMs = publishIntervalMs() + DELIVERY_MS + (network === undefined ? BLIND_WAIT_MS : 0);
    const closed = this.#collector.close((network?.atMs ?? clock.nowMs()) - waitMs);
    this.#unstored = [...this.#unstored, ...closed].slice(-MAX_UNSTORED_STEPS);
    const [[step], signing] = [this.#unstored, this.deps.signing()];
    if (step !== undefined && signing !== undefined && (await this.#store(step, signing, signal)))
      this.#unstored.shift();
  }

  /** Resolves with false if another writer was faster. A day that fails verification begins anew. */
  async #store(step: CollectedStep, signing: SigningContext, signal: AbortSignal): Promise<boolean> {
    const { consul } = this.deps;
    const key = dayKey(signing.datacenter, step.sinceMs);
    const { value: entry } = await consul.kvGet(key, { signal });
    const before = (entry && verifyDay(key, entry.value)) ?? emptyDay(step.sinceMs);
    const day = withStep(before, step, step.zones);
    if (day === before) return true;
    const value = dayDocument(day, signing);
    const ageing = before.steps.length === 0 ? await this.#ageDaysBefore(key, signing, signal) : [];
    if (ageing.length === 0) return consul.kvPut(key, value, { cas: entry?.modifyIndex ?? "0", signal });
    await applyInOrder(consul, [...ageing, { set: key, value }], { signal });
    return true;
  }

  /** The days are counted and not dated, so that a writer with a wrong clock cannot delete the history. */
  async #ageDaysBefore(newKey: string, signing: SigningContext, signal: AbortSignal): Promise<KvOperation[]> {
    const { consul } = this.deps;
    const { value: keys } = await consul.kvKeys(historyPrefix(signing.datacenter), { signal });
    const earlier = keys
      .filter((key) => isDayKey(key) && key < newKey)
      .sort()
      .reverse();
    const deletions = deleteOperations(earlier.slice(KEPT_DAYS - 1));
    const key = earlier[DAYS_IN_STEPS - 1];
    if (key === undefined) return deletions;
    const { value: entry } = await consul.kvGet(key, { signal });
    const day = entry && verifyDay(key, entry.value);
    return day?.stepMs === STEP_MS
      ? [...deletions, { set: key, value: dayDocument(inHours(day), signing) }]
      : deletions;
  }
}
