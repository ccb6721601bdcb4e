/**
 * Builds and checks the hash chain of an allocation's run records (segments). If the oldest segments were pruned, the
 * chain begins later, at an index that the last segment signs.
 */
import type { Signed } from "../records/envelope.js";
import {
  addSpansToTotals,
  segmentEndMs,
  type ProofSegment,
  type ProofSpan,
  type ProofSubject,
} from "./proof-record.js";
import type { ProofTotals } from "../records/record.js";

/** The content of a run record (segment) before the allocation's identity and the chain position are added. */
export type SegmentContent = Pick<
  ProofSegment,
  "epoch" | "issuedAtMs" | "beaconHash" | "spans" | "events" | "ended" | "portsOnly" | "partial"
> & {
  restarts: number;
};

/**
 * Builds the run record (segment) that follows `last` in the hash chain, or the first one of a chain that starts at
 * `startedMs`. The record states that the node retains at most `keep` segments.
 */
export function buildNextSegment(
  subject: ProofSubject,
  last: Signed<ProofSegment> | undefined,
  startedMs: number,
  next: SegmentContent,
  keep: number,
): ProofSegment {
  const { restarts, ...own } = next;
  const fromMs = last === undefined ? startedMs : segmentEndMs(last.record);
  const index = (last?.record.index ?? -1) + 1;
  return {
    ...subject,
    ...own,
    index,
    ...(last === undefined ? {} : { previousHash: last.hash }),
    fromMs,
    totals: { ...addSpansToTotals(last?.record.totals ?? { watchedMs: 0, gapMs: 0 }, { ...next, fromMs }), restarts },
    keptFrom: Math.max(last?.record.keptFrom ?? 0, index + 1 - keep),
  };
}

export type ChainCheckResult =
  | {
      ok: true;
      totals: ProofTotals;
      startedMs: number;
      endedMs: number;
      prunedSegments: number;
      gaps: { reason: string; ms: number }[];
    }
  /** `position` is that of the first segment that breaks the chain, counted from 1. */
  | { ok: false; position: number; detail: string };

/**
 * These fields identify the allocation, so they must be equal in all run records of its chain. The job's version and
 * hash are not listed, because Nomad updates jobs in place.
 */
const SUBJECT_FIELDS = ["node", "datacenter", "allocation", "job", "namespace", "taskGroup"] as const;

/**
 * Checks that an allocation's run records (segments), oldest first, form one unbroken hash chain. The caller has
 * verified their signatures and keys.
 */
export function checkChain(segments: readonly Signed<ProofSegment>[]): ChainCheckResult {
  const [first, final] = [segments[0], segments.at(-1)];
  if (first === undefined || final === undefined) return { ok: false, position: 1, detail: "no segment" };
  const gaps = new Map<string, number>();
  let before: Signed<ProofSegment> | undefined;
  for (const [i, segment] of segments.entries()) {
    const problem = before === undefined ? checkFirstSegment(segment.record) : checkSuccessor(before, segment);
    if (problem !== undefined) return { ok: false, position: i + 1, detail: problem };
    for (const [reason, ms] of listSamplingGaps(segment.record)) gaps.set(reason, (gaps.get(reason) ?? 0) + ms);
    before = segment;
  }
  const { index } = first.record;
  if (index !== final.record.keptFrom) {
    return {
      ok: false,
      position: 1,
      detail: `begins with segment ${index}, but the node's oldest stored segment is ${final.record.keptFrom}`,
    };
  }
  return {
    ok: true,
    totals: final.record.totals,
    startedMs: first.record.fromMs,
    endedMs: segmentEndMs(final.record),
    prunedSegments: index,
    gaps: [...gaps].map(([reason, ms]) => ({ reason, ms })),
  };
}

function checkFirstSegment(record: ProofSegment): string | undefined {
  return record.index === 0 ? checkTotals({ watchedMs: 0, gapMs: 0, restarts: 0 }, record) : undefined;
}

function checkSuccessor(before: Signed<ProofSegment>, { record }: Signed<ProofSegment>): string | undefined {
  const last = before.record;
  if (record.index !== last.index + 1) return `segment ${last.index} is followed by segment ${record.index}`;
  if (record.previousHash !== before.hash)
    return `refers to the previous segment by hash ${record.previousHash}, but that segment's hash is ${before.hash}`;
  if (last.ended !== "") return "a segment follows the one that ended the allocation";
  if (record.fromMs !== segmentEndMs(last))
    return `starts at ${record.fromMs}; the one before ended at ${segmentEndMs(last)}`;
  if (record.epoch < last.epoch) return `epoch ${record.epoch} is older than ${last.epoch}`;
  if (record.keptFrom < last.keptFrom)
    return `claims that segment ${record.keptFrom} is still stored, but it was pruned earlier`;
  if (record.jobVersion < last.jobVersion) return `job version ${record.jobVersion} is older than ${last.jobVersion}`;
  if (record.jobVersion === last.jobVersion && record.jobHash !== last.jobHash)
    return "the job's hash changed, but its version did not";
  const other = SUBJECT_FIELDS.find((field) => record[field] !== last[field]);
  if (other !== undefined) return `${other} is ${record[other]}; before it was ${last[other]}`;
  return checkTotals(last.totals, record);
}

function checkTotals(before: ProofTotals, record: ProofSegment): string | undefined {
  const sums = addSpansToTotals(before, record);
  if (record.totals.watchedMs !== sums.watchedMs) return "total watchedMs is not the sum of its spans";
  if (record.totals.gapMs !== sums.gapMs) return "total gapMs is not the sum of its spans";
  const figure = (["bytesIn", "bytesOut", "meteredMs"] as const).find(
    (name) => record.totals.traffic?.[name] !== sums.traffic?.[name],
  );
  if (figure !== undefined) return `total ${figure} is not the sum of its spans`;
  return record.totals.restarts < before.restarts ? "fewer restarts than before" : undefined;
}

function listSamplingGaps(segment: { fromMs: number; spans: readonly ProofSpan[] }): [string, number][] {
  return segment.spans.flatMap(({ gap, endMs }, i): [string, number][] =>
    gap === undefined ? [] : [[gap, endMs - (segment.spans[i - 1]?.endMs ?? segment.fromMs)]],
  );
}
