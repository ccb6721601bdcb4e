/**
 * Builds test data for both ends of a link: probe exchanges in a real ExchangeLog, and the link reports that the ends
 * sign.
 */
import { PROBES_PER_CHUNK, ExchangeLog, type ExchangeRecord } from "../../src/beacon/quality/exchange.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import { fullView } from "./node-views.js";
import { identity, NOW_MS, verifiedState } from "./records.js";

/** A probe is `back` if its reply arrived, `forward` if the probe was lost, and `backward` if its reply was lost. */
export type Fate = "back" | "forward" | "backward";
export interface Exchange {
  sequence: number;
  sent: bigint;
  answered: bigint;
}

export const exchange = (sequence: number): Exchange => ({
  sequence,
  sent: BigInt(sequence) * 1_000n + 7n,
  answered: BigInt(sequence) * 1_000n + 400n,
});

/**
 * Returns what two honest ends record. The sender records the replies it received, and the reflector the probes it
 * replied to.
 */
export function bothEnds(fates: readonly Fate[]): { sender: Exchange[]; reflector: Exchange[] } {
  const seen = (passes: (fate: Fate) => boolean): Exchange[] =>
    fates.flatMap((fate, sequence) => (passes(fate) ? [exchange(sequence)] : []));
  return { sender: seen((fate) => fate === "back"), reflector: seen((fate) => fate !== "forward") };
}

export function recordOf(exchanges: readonly Exchange[], probes: number, session = 77): ExchangeRecord {
  const log = new ExchangeLog(session);
  log.startAtZero();
  for (const { sequence, sent, answered } of exchanges) log.add(sequence, sent, answered);
  log.closeBelow(probes);
  const record = log.record();
  if (record === undefined) throw new Error(`fewer than ${String(PROBES_PER_CHUNK)} probes close no chunk`);
  return record;
}

export const keyOf = (seed: number): string => Buffer.from(identity(seed).publicKey).toString("hex");

/** Returns a link report about a peer. By default, it has 64 probes in the last minute, no loss and an RTT of 10 ms. */
export function linkReportAbout(peerSeed: number, parts: Partial<SignedLinkReport> = {}): SignedLinkReport {
  const { received = parts.sent ?? 64 } = parts;
  return {
    peerKey: keyOf(peerSeed),
    peer: `node-${String(peerSeed)}`,
    startMs: NOW_MS - 61_000,
    endMs: NOW_MS - 1_000,
    sent: 64,
    received,
    duplicates: 0,
    reordered: 0,
    longestBurst: 0,
    ...(received === 0
      ? {}
      : {
          rtt: { minUs: 9_000, p50Us: 10_000, p95Us: 12_000, p99Us: 15_000 },
          jitterUs: 500,
          isExact: true,
          pdv: { p95Us: 3_000, p99Us: 6_000 },
        }),
    ...parts,
  };
}

/** Returns a link report whose node has signed the loss of these probes as a fault. */
export function lossyLinkReport(peerSeed: number, forwardLost: number, backwardLost = 0, sent = 64): SignedLinkReport {
  const lost = forwardLost + backwardLost;
  const faults = [{ what: "loss", sinceMs: NOW_MS - 60_000, lossRatio: lost / sent }] as const;
  return linkReportAbout(peerSeed, { sent, received: sent - lost, direction: { forwardLost, backwardLost }, faults });
}

/** Returns the link report of a node that replies to the peer's probes but sends none itself. */
export const reflectorLinkReport = (
  peerSeed: number,
  incoming?: ExchangeRecord,
  parts: Partial<SignedLinkReport> = {},
): SignedLinkReport =>
  linkReportAbout(peerSeed, { sent: 0, received: 0, ...(incoming === undefined ? {} : { incoming }), ...parts });

/** Returns the view of a trusted node whose signed and verified state contains these link reports. */
export function linkedView(
  seed: number,
  links: readonly SignedLinkReport[],
  state: Partial<NodeState> = {},
  view: Partial<NodeView> = {},
): NodeView {
  const name = state.node ?? `node-${String(seed)}`;
  const issuedAtMs = state.issuedAtMs ?? NOW_MS;
  const signed = verifiedState(
    { node: name, issuedAtMs, ...(links.length === 0 ? {} : { links }), ...state },
    identity(seed),
  );
  return fullView({ name, key: seed, issuedAtMs, view: { state: signed, ...view } });
}

/** Returns a Consul network coordinate on one axis, `ms` milliseconds from the origin. */
export const coordinateAt = (ms: number): NonNullable<NodeState["coordinate"]> => ({
  vectorNs: [ms * 1_000_000, 0],
  adjustmentNs: 0,
  heightNs: 0,
  errorRatio: 0.2,
});
