/** Falsifies the state of one lying node. Every lie is a value that the record's format allows. */
import { CHUNK_BYTES, type ExchangeRecord } from "../../../src/beacon/quality/exchange.js";
import { FAULT_CODES } from "../../../src/beacon/records/fault-codes.js";
import type { LinkFault, NodeState, SignedLinkReport } from "../../../src/beacon/records/record.js";
import { type Random, seededRandom } from "../seeded-random.js";
import { FOREIGN_TEXT, hearsayAbout } from "./hearsay.js";

export const LIES = [
  "accuses a few",
  "accuses all",
  "hides its faults",
  "denies the probes",
  "withholds links",
  "false times",
  "false labels",
] as const;
export type Lie = (typeof LIES)[number];

/** The liar draws new lies at this interval for LYING_VARIES_S. Then it keeps them, so that the story can settle. */
const LIE_CHANGE_S = 30;
export const LYING_VARIES_S = 120;
const FALSE_AGES_MS = [-20_000, 0, 60_000, 3_600_000, 80_000_000];

/** Returns a function that falsifies a state. The lying begins at the Unix time `startMs`. */
export function liarOf(lies: readonly Lie[], seed: number, startMs: number): (state: NodeState) => NodeState {
  return (state) => {
    const round = Math.floor(Math.min(LYING_VARIES_S, (state.issuedAtMs - startMs) / 1_000) / LIE_CHANGE_S);
    const atMs = startMs + 1_000 * round * LIE_CHANGE_S;
    const randomFor = (host: number): Random => seededRandom(Math.imul(seed, 7_919) + 1_000 * round + host);
    const links = (state.links ?? []).flatMap((report) => {
      const random = randomFor(numberOf(report.peer));
      if (lies.includes("withholds links") && random() < 0.4) return [];
      return [lies.reduce((forged, lie) => falsify(forged, lie, random, atMs, randomFor(0)), report)];
    });
    const group = `group-${Math.floor(3 * randomFor(0)())}`;
    // Every liar spreads hearsay while its lies vary, if possible about a peer that it also accuses.
    const victim = (links.find(({ faults }) => faults?.[0]?.what === "no-answer") ?? links[0])?.peer;
    const isVarying = victim !== undefined && round < LYING_VARIES_S / LIE_CHANGE_S;
    const text = round % 2 === 0 ? "192.0.2.3" : `192.0.2.3; ${FOREIGN_TEXT}`;
    return {
      ...state,
      ...(isVarying && hearsayAbout({ name: victim, number: numberOf(victim) }, text, atMs)),
      links,
      ...(lies.includes("hides its faults") && { otherFaults: [] }),
      ...(lies.includes("false labels") && { zone: group, rack: group, stalledAtMs: atMs }),
    };
  };
}

function numberOf(host: string): number {
  return Number(host.replace(/\D/g, ""));
}

/** `random` differs for each link, and `shared` is the same for all. */
function falsify(report: SignedLinkReport, lie: Lie, random: Random, atMs: number, shared: Random): SignedLinkReport {
  switch (lie) {
    case "accuses a few":
      return random() < 0.35 ? withFault(report, inventFault(random, atMs)) : report;
    case "accuses all":
      return withFault(report, inventFault(shared, atMs));
    case "hides its faults": {
      const { isUndecided: _, direction: __, ...rest } = report;
      const present = { lossRatio: 0, rtt: { p50Us: 300, p95Us: 350 } };
      return report.sent === 0 ? report : { ...rest, received: report.sent, faults: [], present };
    }
    case "denies the probes":
      return report.incoming && random() < 0.5 ? { ...report, incoming: withFalseHashes(report.incoming) } : report;
    case "false times": {
      const [sinceMs, watchedSinceMs] = [atMs - pick(random, FALSE_AGES_MS), atMs - pick(random, FALSE_AGES_MS)];
      const faults = report.faults?.map((fault) => ({
        ...fault,
        sinceMs: Math.min(sinceMs, fault.untilMs ?? sinceMs),
      }));
      return { ...report, watchedSinceMs, ...(faults && { faults }), ...(random() < 0.3 && { isUndecided: true }) };
    }
    default:
      return report;
  }
}

function inventFault(random: Random, sinceMs: number): LinkFault {
  const what = random() < 0.5 ? pick(random, ["no-answer", "loss", "slow"] as const) : pick(random, FAULT_CODES);
  const [lossRatio, shareRatio] = [pick(random, [0.001, 0.02, 0.3, 1]), pick(random, [0.1, 0.5, 1])];
  const rttUs = pick(random, [4_000, 30_000, 900_000]);
  const tcpPasses = what === "no-answer" && random() < 0.3;
  const sizes = { lossRatio, shareRatio, rttUs, usualUs: 300, packetBytes: 1_280, interruptions: 5 };
  return { what, sinceMs, ...sizes, ...(tcpPasses && { tcpPasses }) };
}

/** The liar also claims to probe a peer that it only answers, and signs current values that match the fault. */
function withFault(report: SignedLinkReport, fault: LinkFault): SignedLinkReport {
  const { lossRatio = 0, rttUs = 0 } = fault;
  const sent = Math.max(report.sent, 300);
  const present = { lossRatio, rtt: { p50Us: rttUs, p95Us: rttUs } };
  return { ...report, sent, received: Math.max(1, Math.round(sent * (1 - lossRatio))), faults: [fault], present };
}

function withFalseHashes(record: ExchangeRecord): ExchangeRecord {
  return { ...record, chunks: record.chunks.map((byte, at) => (at % CHUNK_BYTES === CHUNK_BYTES - 1 ? ~byte : byte)) };
}

export function pick<T>(random: Random, values: readonly T[]): T {
  return values[Math.floor(random() * values.length)] as T;
}
