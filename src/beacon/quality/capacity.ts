/**
 * Computes each node's outgoing bandwidth from the tests that both ends signed. In a test, the node sends to a tester
 * as fast as it can. Pure.
 *
 *   tester's rate, sender's rate ──▶ the lower one ──▶ the highest rate that over a third of the testers reach
 *
 * A test that the node refused or did not sign counts as 0, so that it cannot choose its testers. A node that has
 * signed no test at all takes no part: its bandwidth is unknown, and nothing counts against it.
 * docs/explain/bandwidth.md says what a test cannot tell.
 */
import { type BandwidthTest, DEFAULT_SKEW_MS, type NodeState } from "../records/record.js";
import { type Capacity, isTrusted, type NodeView } from "../trust/node-view.js";

export const TEST_RETENTION_MS = 7 * 86_400_000;
/** Two rates count as equal if they differ by at most this share. */
const RATE_TOLERANCE = 0.05;

export const TEST_STATES = ["agreed", "disputed", "unconfirmed", "refused"] as const;

/** The result of the last bandwidth test in one direction of a link. */
export interface LinkBandwidthResult {
  /** `disputed` means that the two ends signed different rates, and `unconfirmed` that the tested node signed none. */
  state: (typeof TEST_STATES)[number];
  /** The lower of the two ends' rates. It is absent if the test was refused. */
  kbit?: number;
  isSteady: boolean;
  endedAtMs: number;
}

type TestParticipant = Pick<NodeState, "node" | "issuedAtMs" | "bandwidthTests">;

/**
 * Returns the last test of `subject` by `tester`. Returns undefined if there was none in the last week, or if the
 * subject takes no part in tests.
 */
export function lastTestOf(subject: TestParticipant, tester: TestParticipant): LinkBandwidthResult | undefined {
  const sent = subject.bandwidthTests?.filter(({ hasSent }) => hasSent);
  if (sent === undefined || sent.length === 0) return undefined;
  const signed = new Map(sent.filter(({ peer }) => peer === tester.node).map((test) => [test.id, test]));
  const own = recentTests(tester).filter(({ peer, hasSent }) => !hasSent && peer === subject.node);
  // The newest test that both signed is preferred, because the tested node might not have published the last one yet.
  const test = own.findLast(({ id }) => signed.has(id)) ?? own.at(-1);
  return test === undefined ? undefined : joinTestResults(test, signed.get(test.id));
}

/** Returns copies of the views in which each trusted node has its measured capacity, if that is known. */
export function withCapacities(views: readonly NodeView[]): NodeView[] {
  const states = new Map(
    views.flatMap(({ trust, state }) =>
      isTrusted(trust) && state !== undefined ? [[state.record.node, state.record]] : [],
    ),
  );
  const testers = new Map<string, NodeState[]>();
  for (const tester of states.values()) {
    const subjects = new Set(
      recentTests(tester)
        .filter(({ hasSent }) => !hasSent)
        .map(({ peer }) => peer),
    );
    for (const subject of subjects) testers.set(subject, [...(testers.get(subject) ?? []), tester]);
  }
  return views.map((original) => {
    const { capacity: _previous, ...view } = original;
    const subject = isTrusted(view.trust) ? view.state?.record : undefined;
    const capacity = subject === undefined ? undefined : capacityOf(subject, testers.get(subject.node) ?? []);
    return capacity === undefined ? view : { capacity, ...view };
  });
}

/** Returns the highest rate that more than a third of the testers measured, or undefined if too few measured one. */
export function capacityOf(subject: TestParticipant, testers: readonly TestParticipant[]): Capacity | undefined {
  const tests = testers.flatMap((tester) => (tester.node === subject.node ? [] : (lastTestOf(subject, tester) ?? [])));
  const counted = tests.map((test) =>
    test.state === "agreed" || test.state === "disputed" ? { ...test, kbit: test.kbit ?? 0 } : { ...test, kbit: 0 },
  );
  counted.sort((a, b) => b.kbit - a.kbit);
  // With two testers, both must have measured the rate.
  const chosen = counted[Math.max(Math.floor(counted.length / 3), Math.min(1, counted.length - 1))];
  if (chosen === undefined || chosen.kbit === 0) return undefined;
  const isReached = isSameRate(counted[0]?.kbit ?? 0, chosen.kbit) && chosen.isSteady;
  return { kbit: chosen.kbit, isAtLeast: !isReached, testers: counted.length };
}

/** Computes a node's own capacity from its own copies of the tests, so that it need not read its testers' records. */
export function ownCapacityOf(own: TestParticipant): Capacity | undefined {
  const sent = recentTests(own).filter(({ hasSent }) => hasSent);
  const testers = new Set(sent.map(({ peer }) => peer));
  return capacityOf(
    own,
    [...testers].map((node) => ({
      node,
      issuedAtMs: own.issuedAtMs,
      bandwidthTests: sent
        .filter(({ peer }) => peer === node)
        .map((test) => ({ ...test, peer: own.node, hasSent: false })),
    })),
  );
}

function recentTests({ bandwidthTests = [], issuedAtMs }: TestParticipant): BandwidthTest[] {
  return bandwidthTests.filter(
    ({ endedAtMs }) => issuedAtMs - endedAtMs <= TEST_RETENTION_MS && endedAtMs - issuedAtMs <= DEFAULT_SKEW_MS,
  );
}

function joinTestResults(
  { kbit, isSteady, endedAtMs }: BandwidthTest,
  other: BandwidthTest | undefined,
): LinkBandwidthResult {
  if (kbit === undefined) return { state: "refused", isSteady, endedAtMs };
  if (other?.kbit === undefined) return { state: "unconfirmed", kbit, isSteady, endedAtMs };
  return {
    state: isSameRate(kbit, other.kbit) ? "agreed" : "disputed",
    kbit: Math.min(kbit, other.kbit),
    isSteady,
    endedAtMs,
  };
}

function isSameRate(a: number, b: number): boolean {
  return Math.abs(a - b) <= RATE_TOLERANCE * Math.max(a, b);
}
