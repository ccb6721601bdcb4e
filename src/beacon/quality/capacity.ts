/**
 * What each node can send, from tests by other nodes that both ends signed. Pure. In a test, one node receives as much
 * as the other can send.
 *
 *   tester's word, sender's word ──▶ the lower one ──▶ of n testers, the best value that more than n/3 reach ──▶ capacity
 *
 * A test that the node refused, or did not sign, counts as 0: so it cannot choose its testers. A node that has signed
 * no test at all does not take part. Its bandwidth is unknown, and nothing counts against it. docs/explain/bandwidth.md
 * says what nodes that cooperate can do.
 */
import { type BandwidthTest, DEFAULT_SKEW_MS, type NodeState } from "../records/record.js";
import { type Capacity, isTrusted, type NodeView } from "../trust/node-view.js";

export const TESTS_KEPT_MS = 7 * 86_400_000;
/** Two values that differ by less are equal. */
const TOLERANCE = 0.05;

export const TEST_STATES = ["agreed", "disputed", "unconfirmed", "refused"] as const;

/** The last test of one node by another one. */
export interface TestedLink {
  /** `disputed`: both signed, and not the same. `unconfirmed`: the node that was tested has not signed. */
  state: (typeof TEST_STATES)[number];
  /** By the end that says less. Absent if refused. */
  kbit?: number;
  isSteady: boolean;
  endedAtMs: number;
}

type Tested = Pick<NodeState, "node" | "issuedAtMs" | "bandwidthTests">;

/** Undefined if there was none within a week, or if the subject does not take part in tests. */
export function testOf(subject: Tested, tester: Tested): TestedLink | undefined {
  const sent = subject.bandwidthTests?.filter(({ hasSent }) => hasSent);
  if (sent === undefined || sent.length === 0) return undefined;
  const signed = new Map(sent.filter(({ peer }) => peer === tester.node).map((test) => [test.id, test]));
  const own = recentTests(tester).filter(({ peer, hasSent }) => !hasSent && peer === subject.node);
  // The other end may not have published the newest one yet.
  const test = own.findLast(({ id }) => signed.has(id)) ?? own.at(-1);
  return test === undefined ? undefined : joined(test, signed.get(test.id));
}

/** The views of trusted nodes, each with its capacity if it is known. */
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
  return views.map((shown) => {
    const { capacity: _elsewhere, ...view } = shown;
    const subject = isTrusted(view.trust) ? view.state?.record : undefined;
    const capacity = subject === undefined ? undefined : capacityOf(subject, testers.get(subject.node) ?? []);
    return capacity === undefined ? view : { capacity, ...view };
  });
}

/** Undefined if too few have measured it. */
export function capacityOf(subject: Tested, testers: readonly Tested[]): Capacity | undefined {
  const tests = testers.flatMap((tester) => (tester.node === subject.node ? [] : (testOf(subject, tester) ?? [])));
  const counted = tests.map((test) =>
    test.state === "agreed" || test.state === "disputed" ? { ...test, kbit: test.kbit ?? 0 } : { ...test, kbit: 0 },
  );
  counted.sort((a, b) => b.kbit - a.kbit);
  // If there are two testers, both must reach it.
  const chosen = counted[Math.max(Math.floor(counted.length / 3), Math.min(1, counted.length - 1))];
  if (chosen === undefined || chosen.kbit === 0) return undefined;
  const isReached = isAlike(counted[0]?.kbit ?? 0, chosen.kbit) && chosen.isSteady;
  return { kbit: chosen.kbit, isAtLeast: !isReached, testers: counted.length };
}

/** For the node itself. It does not read its testers' records, and takes its own copy of each test instead. */
export function ownCapacityOf(own: Tested): Capacity | undefined {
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

function recentTests({ bandwidthTests = [], issuedAtMs }: Tested): BandwidthTest[] {
  return bandwidthTests.filter(
    ({ endedAtMs }) => issuedAtMs - endedAtMs <= TESTS_KEPT_MS && endedAtMs - issuedAtMs <= DEFAULT_SKEW_MS,
  );
}

function joined({ kbit, isSteady, endedAtMs }: BandwidthTest, other: BandwidthTest | undefined): TestedLink {
  if (kbit === undefined) return { state: "refused", isSteady, endedAtMs };
  if (other?.kbit === undefined) return { state: "unconfirmed", kbit, isSteady, endedAtMs };
  return {
    state: isAlike(kbit, other.kbit) ? "agreed" : "disputed",
    kbit: Math.min(kbit, other.kbit),
    isSteady,
    endedAtMs,
  };
}

function isAlike(a: number, b: number): boolean {
  return Math.abs(a - b) <= TOLERANCE * Math.max(a, b);
}
