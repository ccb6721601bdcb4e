/**
 * Defines how one day of the zones' history is stored in Consul KV. The message ZoneHistoryDay in proto/ibrl.proto has
 * the layout of the figures. A day of 12 zones takes 305 kB in steps of five minutes, and 26 kB in hours. Pure.
 */
import { bytes, int, list, message, name, payload, RecordError, type RecordOf, text, time } from "../../base/fields.js";
import { overlapMs, type Period } from "../../base/period.js";
import { DAY_MS, HOUR_MS } from "../../base/text/time-text.js";
import { compareZonePairs, type ZoneLinks, type ZonePair, zonePairOf } from "../../beacon/quality/zones/zone-links.js";
import { signedDocument, verifyDocument } from "../../beacon/records/consul-documents.js";
import { type Purpose, signRecord } from "../../beacon/records/envelope.js";
import { ibrl } from "../../proto/messages.js";
import type { SigningContext } from "../../sidecar/self/self.js";
import { INCIDENTS_PREFIX } from "../incidents/store/documents.js";
import { joinIntoHours, PARTS_PER_STEP, STEP_MS, type ZoneStep } from "./step.js";

const MAX_ZONES = 12;
/** Today and the 30 days before it. */
export const KEPT_DAYS = 31;
/** Today and the two days before it. */
export const DAYS_IN_STEPS = 3;
export const MAX_DAY_BYTES = 320_000;

/** Consul's limit for a value of a node's metadata. Longer names could make a day too large. */
const MAX_ZONE_BYTES = 512;
const PAIR_BYTES = 10;
const INEXACT_BIT = 0x8000;
const pairCountOf = (zones: number): number => (zones * (zones + 1)) / 2;

const stepFields = {
  index: int(DAY_MS / STEP_MS - 1),
  measuredParts: int(2 ** PARTS_PER_STEP - 1),
  pairs: bytes(0, pairCountOf(MAX_ZONES) * PAIR_BYTES),
};
type StoredStep = RecordOf<typeof stepFields>;
const dayFields = {
  node: name,
  datacenter: text,
  sinceMs: time,
  stepMs: int(HOUR_MS, STEP_MS),
  zones: list(text, MAX_ZONES),
  steps: list(message(stepFields), DAY_MS / STEP_MS, (a, b) => a.index < b.index),
};
export interface SignedDay extends RecordOf<typeof dayFields> {}
export type Day = Omit<SignedDay, "node" | "datacenter">;

export const ZONE_HISTORY: Purpose<SignedDay> = {
  domain: "ibrl/v1/zone-history",
  type: ibrl.v1.PayloadType.ZONE_HISTORY,
  maxBytes: MAX_DAY_BYTES,
  ...payload(
    () => ibrl.v1.ZoneHistoryDay,
    message(dayFields, ({ sinceMs, stepMs, steps }) => {
      if (sinceMs % DAY_MS !== 0) throw new RecordError("since_ms", "is not the start of a day");
      if ((steps.at(-1)?.index ?? 0) * stepMs >= DAY_MS) throw new RecordError("steps", "go beyond the day");
    }),
  ),
};

/** The keys are outside the incidents' `list/`, which is read whole after each change. */
export function historyPrefix(datacenter: string): string {
  return `${INCIDENTS_PREFIX}${datacenter}/zones/`;
}

export function dayKey(datacenter: string, atMs: number): string {
  return historyPrefix(datacenter) + dateOf(atMs);
}

export function isDayKey(key: string): boolean {
  return /\/zones\/\d{4}-\d\d-\d\d$/.test(key);
}

function dateOf(atMs: number): string {
  return new Date(atMs).toISOString().slice(0, 10);
}

export function dayDocument(day: Day, { node, datacenter, identity }: SigningContext): string {
  const record = { ...day, node, datacenter };
  return signedDocument("history", readableDay(record), signRecord(ZONE_HISTORY, record, identity));
}

/** Returns undefined unless the value is a signed day that belongs under this key. */
export function verifyDay(key: string, value: Uint8Array): SignedDay | undefined {
  const result = verifyDocument(ZONE_HISTORY, value, "history", ({ record }) => readableDay(record));
  const day = result.ok ? result.signed.record : undefined;
  return day !== undefined && key === dayKey(day.datacenter, day.sinceMs) ? day : undefined;
}

/** The result is data, so do not change it. Readers of every release derive it again, and reject a day whose copy differs. */
function readableDay({ node, sinceMs, stepMs, steps }: SignedDay): object {
  return { date: dateOf(sinceMs), stepMinutes: stepMs / 60_000, steps: steps.length, writer: node };
}

export function emptyDay(atMs: number): Day {
  return { sinceMs: Math.floor(atMs / DAY_MS) * DAY_MS, stepMs: STEP_MS, zones: [], steps: [] };
}

/**
 * Returns the same day if it has that step already, or is in hours. `zones` has the largest first. A day keeps the zones
 * that it has begun with, so that zones of equal size do not take turns.
 */
export function withStep(day: Day, step: ZoneStep, zones: readonly (string | undefined)[]): Day {
  const index = (step.sinceMs - day.sinceMs) / day.stepMs;
  if (day.stepMs !== step.untilMs - step.sinceMs || day.steps.some((one) => one.index === index)) return day;
  const fitting = zones.map((zone) => zone ?? "").filter((zone) => Buffer.byteLength(zone) <= MAX_ZONE_BYTES);
  const names = [...new Set([...day.zones, ...fitting])].slice(0, MAX_ZONES);
  const added = { index, measuredParts: step.measuredParts, pairs: encodePairs(step.pairs, names) };
  return { ...day, zones: names, steps: [...day.steps, added].sort((a, b) => a.index - b.index) };
}

export function inHours(day: Day): Day {
  const empty: Day = { ...day, stepMs: HOUR_MS, steps: [] };
  return joinIntoHours(stepsOf(day)).reduce((joined, hour) => withStep(joined, hour, []), empty);
}

/** Decodes the day's steps, with all pairs of zones or only with those that are wanted. */
export function stepsOf(day: Day, isWanted: (pair: ZonePair) => boolean = () => true): ZoneStep[] {
  const wanted = placedPairsOf(day.zones)
    .filter(({ pair }) => isWanted(pair))
    .sort((a, b) => compareZonePairs(a.pair, b.pair));
  return day.steps.map((step) => ({
    ...periodOf(day, step),
    measuredParts: step.measuredParts,
    pairs: decodePairs(step, wanted),
  }));
}

/** Returns the day with only the steps that overlap the period. */
export function cutTo(day: Day, period: Period): Day {
  return { ...day, steps: day.steps.filter((step) => overlapMs(periodOf(day, step), period) > 0) };
}

function periodOf({ sinceMs, stepMs }: Day, { index }: StoredStep): Period {
  return { sinceMs: sinceMs + index * stepMs, untilMs: sinceMs + (index + 1) * stepMs };
}

interface PlacedPair {
  pair: ZonePair;
  offset: number;
}

/** A zone that is added during the day appends its pairs, so the earlier steps stay as they are. */
function placedPairsOf(zones: readonly string[]): PlacedPair[] {
  return zones
    .flatMap((zone, i) => zones.slice(0, i + 1).map((other) => zonePairOf(zone || undefined, other || undefined)))
    .map((pair, i) => ({ pair, offset: i * PAIR_BYTES }));
}

function encodePairs(pairs: readonly ZoneLinks[], zones: readonly string[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(pairCountOf(zones.length) * PAIR_BYTES));
  for (const { zone = "", peerZone = "", links, latencyUs, lossRatio, isExact } of pairs) {
    const places = [zones.indexOf(zone), zones.indexOf(peerZone)];
    if (places.includes(-1)) continue;
    const offset = (pairCountOf(Math.max(...places)) + Math.min(...places)) * PAIR_BYTES;
    view.setUint16(offset, Math.min(links, INEXACT_BIT - 1) | (isExact ? 0 : INEXACT_BIT));
    const latenciesMs = [latencyUs?.median, latencyUs?.worst].map((us) => (us ?? Number.NaN) / 1_000);
    for (const [i, figure] of [...latenciesMs, lossRatio?.median, lossRatio?.worst].entries())
      view.setFloat16(offset + 2 + 2 * i, figure ?? Number.NaN);
  }
  return new Uint8Array(view.buffer);
}

function decodePairs({ pairs }: StoredStep, wanted: readonly PlacedPair[]): ZoneLinks[] {
  const view = new DataView(pairs.buffer, pairs.byteOffset, pairs.byteLength);
  const figuresAt = (offset: number, scale: number) => {
    const [median, worst] = [scale * view.getFloat16(offset), scale * view.getFloat16(offset + 2)];
    return median >= 0 && worst >= 0 && worst < Infinity ? { median, worst } : undefined;
  };
  return wanted.flatMap(({ pair: { zone, peerZone }, offset }) => {
    const head = offset + PAIR_BYTES <= view.byteLength ? view.getUint16(offset) : 0;
    const links = head % INEXACT_BIT;
    if (links === 0) return [];
    const [latencyUs, lossRatio] = [figuresAt(offset + 2, 1_000), figuresAt(offset + 6, 1)];
    return { zone, peerZone, links, latencyUs, lossRatio, isExact: head < INEXACT_BIT };
  });
}
