/** Builds steps and stored days of the zones' history. */
import { type ZoneLinks, zonePairOf } from "../../src/beacon/quality/zones/zone-links.js";
import { dayDocument, dayKey, emptyDay, withStep } from "../../src/features/zone-history/day.js";
import { STEP_MS, type ZoneStep } from "../../src/features/zone-history/step.js";
import type { SigningContext } from "../../src/sidecar/self/self.js";
import type { KvStore } from "./kv-store.js";
import { identity } from "./records.js";

export function signerOf(number: number): SigningContext {
  return { node: `node-${number}`, datacenter: "dc1", epoch: 1, identity: identity(number) } as SigningContext;
}

/** Returns four links without loss, which take 0.5 ms unless `figures` says otherwise. */
export function pairOf(a: string | undefined, b: string | undefined, figures: Partial<ZoneLinks> = {}): ZoneLinks {
  const usual = { latencyUs: { median: 500, worst: 500 }, lossRatio: { median: 0, worst: 0 } };
  return { ...zonePairOf(a, b), links: 4, isExact: true, ...usual, ...figures };
}

export function stepOf(sinceMs: number, pairs: readonly ZoneLinks[], measuredParts = 0xfff): ZoneStep {
  return { sinceMs, untilMs: sinceMs + STEP_MS, measuredParts, pairs };
}

/** Stores the steps in the keys of their days, as node-1. */
export async function storeSteps(consul: Pick<KvStore, "kvPut">, steps: readonly ZoneStep[]): Promise<void> {
  for (const [key, ofDay] of Map.groupBy(steps, ({ sinceMs }) => dayKey("dc1", sinceMs))) {
    let day = emptyDay(ofDay[0]?.sinceMs ?? 0);
    for (const step of ofDay)
      day = withStep(
        day,
        step,
        step.pairs.flatMap(({ zone, peerZone }) => [zone, peerZone]),
      );
    await consul.kvPut(key, dayDocument(day, signerOf(1)));
  }
}
