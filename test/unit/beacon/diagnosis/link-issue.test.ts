import type { LinkView } from "../../../../src/beacon/quality/links.js";
import { compareIssues, type LinkIssue, linkIssuesOf } from "../../../../src/beacon/diagnosis/link-issue.js";

const end = (name: string) => ({ name, publicKey: name });
const link = (a: string, b: string, more: Partial<LinkView> = {}): LinkView => ({
  a: end(a),
  b: end(b),
  state: "agreed",
  probedBy: "both",
  rtt: { p50Us: 400, p95Us: 900 },
  lossRatio: 0,
  aToBLossRatio: 0,
  bToALossRatio: 0,
  ...more,
});

describe("linkIssuesOf", () => {
  test.each<[string, LinkView, number | undefined, Partial<LinkIssue> | undefined]>([
    ["good", link("n1", "n2"), 400, undefined],
    ["a little loss", link("n1", "n2", { lossRatio: 0.01 }), 400, undefined],
    ["loss that neither end has signed", link("n1", "n2", { lossRatio: 0.12 }), 400, undefined],
    [
      "the ends contradict each other",
      link("n1", "n2", { state: "disputed", reason: "hash-mismatch" }),
      undefined,
      { what: "disputed" },
    ],
    ["only their medians differ", link("n1", "n2", { state: "disputed", reason: "rtt-apart" }), undefined, undefined],
    ["estimated: nobody measures it", { a: end("n1"), b: end("n2"), state: "estimated" }, 400, undefined],
  ])("finds only a dispute in a link without signed faults: %s", (_name, given, usualUs, expected) => {
    const [found] = linkIssuesOf({ ...given, ...(usualUs && { estimateUs: usualUs }) }, {});
    if (expected === undefined) expect(found).toBeUndefined();
    else expect(found).toMatchObject(expected);
  });
});

const loss = (from: string, to: string, lossRatio = 0.12): LinkIssue => ({
  kind: "loss",
  level: "bad",
  what: "loss",
  signers: [],
  from: end(from),
  to: end(to),
  lossRatio,
  rttUs: 400,
});

describe("compareIssues", () => {
  test("sorts an outage before loss, and high loss before low loss", () => {
    const all: LinkIssue[] = [
      { ...loss("a", "b"), kind: "disputed" },
      loss("a", "b", 0.05),
      loss("a", "c", 0.5),
      { ...loss("a", "b"), kind: "slow" },
      { ...loss("a", "d"), kind: "no-answer" },
    ];
    expect(all.sort(compareIssues).map(({ kind, lossRatio }) => `${kind} ${String(lossRatio)}`)).toEqual([
      "no-answer 0.12",
      "loss 0.5",
      "loss 0.05",
      "slow 0.12",
      "disputed 0.12",
    ]);
  });
});

describe("linkIssuesOf: signed faults", () => {
  test("uses the ends' active faults instead of the five-minute values", () => {
    const ended = { report: { faults: [{ what: "loss", sinceMs: 1_000, untilMs: 2_000 }] } };
    const now = { report: { faults: [{ what: "slow", sinceMs: 5_000, rttUs: 41_000, usualUs: 500 }] } };
    const lossy = { lossRatio: 0.12, aToBLossRatio: 0.12 };
    expect(linkIssuesOf(link("n1", "n2", { ...lossy, fromA: ended } as never), {})).toEqual([]);
    expect(linkIssuesOf(link("n1", "n2", { ...lossy, fromA: ended, fromB: now } as never), {})[0]).toMatchObject({
      what: "slow",
      sinceMs: 5_000,
      rttUs: 41_000,
      usualUs: 500,
    });
  });
});
