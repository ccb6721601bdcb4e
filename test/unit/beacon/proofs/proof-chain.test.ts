import { checkChain } from "../../../../src/beacon/proofs/proof-chain.js";
import { chainOf, sealed, segmentAfter, STARTED_MS } from "../../../harness/proofs.js";

describe("checkChain", () => {
  test("accepts an unbroken chain and returns its totals and period", () => {
    expect(checkChain(chainOf(3))).toEqual({
      ok: true,
      startedMs: STARTED_MS,
      endedMs: STARTED_MS + 180_000,
      prunedSegments: 0,
      gaps: [],
      totals: { watchedMs: 180_000, gapMs: 0, restarts: 0 },
    });
  });

  test("reports a gap with its reason and does not count it as watched", () => {
    const [first] = chainOf(2);
    const second = segmentAfter(first, {
      epoch: 2,
      restarts: 1,
      spans: [
        { endMs: STARTED_MS + 90_000, gap: "not-watched" },
        { endMs: STARTED_MS + 120_000, cpuPpm: 5 },
      ],
    });
    expect(checkChain([first as never, second])).toMatchObject({
      ok: true,
      gaps: [{ reason: "not-watched", ms: 30_000 }],
      totals: { watchedMs: 90_000, gapMs: 30_000, restarts: 1 },
    });
  });

  test("sums the traffic, including that of gaps, and rejects a wrong total", () => {
    const traffic = (n: number) => ({ bytesIn: n, bytesOut: 10 * n, meteredMs: 1_000 });
    const one = segmentAfter(undefined, {
      spans: [
        { endMs: STARTED_MS + 1_000, traffic: traffic(1) },
        { endMs: STARTED_MS + 9_000, gap: "no-answer", traffic: traffic(2) },
      ],
    });
    const two = segmentAfter(one, {
      spans: [{ endMs: STARTED_MS + 10_000 }, { endMs: STARTED_MS + 11_000, traffic: traffic(4) }],
    });
    expect(checkChain([one, two])).toMatchObject({
      ok: true,
      totals: { traffic: { bytesIn: 7, bytesOut: 70, meteredMs: 3_000 } },
    });
    const forged = sealed({
      ...two.record,
      totals: { ...two.record.totals, traffic: { ...traffic(7), meteredMs: 3_000, bytesOut: 71 } },
    });
    expect(checkChain([one, forged])).toEqual({
      ok: false,
      position: 2,
      detail: "total bytesOut is not the sum of its spans",
    });
  });

  test("accepts a pruned chain and returns the number of pruned segments", () => {
    const pruned = chainOf(5, { keep: 3 });
    expect(checkChain(pruned.slice(2))).toMatchObject({ ok: true, prunedSegments: 2, totals: { watchedMs: 300_000 } });
  });

  const chain = chainOf(4);
  const [a, b, c, d] = chain as [(typeof chain)[0], (typeof chain)[0], (typeof chain)[0], (typeof chain)[0]];
  const pruned = chainOf(5, { keep: 3 });
  test.each([
    ["nothing", [], 1, /no segment/],
    ["a segment left out", [a, c], 2, /segment 0 is followed by segment 2/],
    [
      "the first left out, which the node kept",
      [b, c, d],
      1,
      /begins with segment 1, but the node's oldest stored segment is 0/,
    ],
    [
      "one more left out than was pruned",
      pruned.slice(3),
      1,
      /begins with segment 3, but the node's oldest stored segment is 2/,
    ],
    ["two in the wrong order", [b, a], 2, /segment 1 is followed by segment 0/],
    ["one twice", [a, a], 2, /segment 0 is followed by segment 0/],
    [
      "another history before",
      [segmentAfter(undefined, { epoch: 1, spans: [{ endMs: STARTED_MS + 60_000 }] }), b],
      2,
      /refers to the previous segment by hash/,
    ],
    ["a segment after the end", [a, b, c, d, segmentAfter(d)], 5, /follows the one that ended/],
    ["a hole in time", [a, sealed({ ...b.record, fromMs: b.record.fromMs + 1 })], 2, /starts at/],
    [
      "an older epoch",
      [segmentAfter(undefined, { epoch: 5 }), segmentAfter(segmentAfter(undefined, { epoch: 5 }), { epoch: 4 })],
      2,
      /epoch 4 is older than 5/,
    ],
    [
      "an older job version",
      [
        segmentAfter(undefined, { jobVersion: 2 }),
        segmentAfter(segmentAfter(undefined, { jobVersion: 2 }), { jobVersion: 1 }),
      ],
      2,
      /job version 1 is older than 2/,
    ],
    [
      "pruned segments that are kept again",
      [...pruned.slice(2, 4), sealed({ ...segmentAfter(pruned[3]).record, keptFrom: 0 })],
      3,
      /claims that segment 0 is still stored, but it was pruned earlier/,
    ],
    ["another allocation", [a, segmentAfter(a, { allocation: "other" })], 2, /allocation is other/],
    ["another node", [a, segmentAfter(a, { node: "node-2" })], 2, /node is node-2/],
    ["another job of the same version", [a, segmentAfter(a, { jobHash: "33".repeat(32) })], 2, /its version did not/],
    [
      "totals of its own",
      [a, sealed({ ...b.record, totals: { ...b.record.totals, watchedMs: 1_000_000 } })],
      2,
      /watchedMs is not the sum/,
    ],
    [
      "gaps of its own",
      [a, sealed({ ...b.record, totals: { ...b.record.totals, gapMs: 1 } })],
      2,
      /gapMs is not the sum/,
    ],
    [
      "totals of its own at the start",
      [sealed({ ...a.record, totals: { ...a.record.totals, watchedMs: 0 } })],
      1,
      /watchedMs is not the sum/,
    ],
    [
      "restarts that go back",
      [
        segmentAfter(undefined, { restarts: 2 }),
        segmentAfter(segmentAfter(undefined, { restarts: 2 }), { restarts: 1 }),
      ],
      2,
      /fewer restarts/,
    ],
  ])("rejects a chain with %s and gives the position", (_, segments, position, message) => {
    expect(checkChain(segments)).toEqual({ ok: false, position, detail: expect.stringMatching(message) });
  });

  test("accepts a job update with a higher version and another hash", () => {
    expect(checkChain([a, segmentAfter(a, { jobVersion: 1, jobHash: "33".repeat(32) })])).toMatchObject({ ok: true });
  });
});

describe("PROOF codec", () => {
  test.each([
    ["spans that go back", { spans: [{ endMs: STARTED_MS + 10 }, { endMs: STARTED_MS + 10 }] }, /end_ms/],
    ["figures in a gap", { spans: [{ endMs: STARTED_MS + 10, gap: "x", cpuPpm: 1 }] }, /must not have CPU or memory/],
    [
      "bytes counted for longer than the span",
      { spans: [{ endMs: STARTED_MS + 10, traffic: { bytesIn: 1, bytesOut: 1, meteredMs: 11 } }] },
      /metered_ms/,
    ],
    ["a negative figure", { spans: [{ endMs: STARTED_MS + 10, memoryBytes: -1 }] }, /memory_bytes/],
  ])("refuses to sign a segment with %s", (_, fields, message) => {
    expect(() => segmentAfter(undefined, fields)).toThrow(message);
  });
});
