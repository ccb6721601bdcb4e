import * as fc from "fast-check";
import { reputationBytes } from "../../../../src/beacon/quality/reputation-document.js";
import { reputationOf, reputationsOf, withReputations } from "../../../../src/beacon/quality/reputation.js";
import { dependabilityOf } from "../../../../src/beacon/quality/uptime.js";
import { keyIdOf } from "../../../../src/beacon/records/keys.js";
import type { UptimeReport } from "../../../../src/beacon/records/record.js";
import { encodeState } from "../../../../src/beacon/records/codecs/state-codec.js";
import { DAY_MS } from "../../../../src/base/text/time-text.js";
import { keyOf } from "../../../harness/links.js";
import { fullView } from "../../../harness/node-views.js";
import { mesh, signedState, unsignedState } from "../../../harness/observers.js";
import { state } from "../../../harness/records.js";

type Seen = Omit<UptimeReport, "keyId">;
const MONTH: Seen = { observedS: 30 * 86_400, downPpm: 40_000 };
const MINUTE: Seen = { observedS: 60, downPpm: 0 };

const about = (nodes: number[], seen = MONTH): UptimeReport[] =>
  nodes.map((node) => ({ keyId: keyIdOf(keyOf(node)), ...seen }));
/** The subject praises itself, which must never count. */
const SUBJECT = signedState(1, [], { uptimes: about([1], { observedS: 1e9, downPpm: 0 }) });

function uptimeFrom(seen: readonly (Seen | undefined)[]) {
  const observers = seen.map((one, i) => unsignedState(`observer-${i}`, one && { uptimes: about([1], one) }));
  return reputationsOf([SUBJECT, ...observers]).nodes.find(({ node }) => node === "node-1")?.uptime;
}

describe("reputationsOf: uptime", () => {
  test("lets observers without history abstain", () => {
    const uptime = uptimeFrom([MONTH, MONTH, MINUTE, ...Array<undefined>(9).fill(undefined)]);
    expect(uptime).toEqual({ ratio: 0.96, observedMs: 30 * DAY_MS, observers: 3 });
  });

  test("lets no six new observers outvote four that remember", () => {
    expect(uptimeFrom([...Array<Seen>(6).fill(MINUTE), ...Array<Seen>(4).fill(MONTH)])?.ratio).toBe(0.96);
  });

  test("takes the word of neither one observer nor two that disagree", () => {
    expect([uptimeFrom([MONTH]), uptimeFrom([MONTH, MINUTE])]).toEqual([undefined, undefined]);
  });

  test("keeps both values within the honest reports if a third of the nodes lie", async () => {
    const seen = fc.record({ observedS: fc.integer({ min: 1, max: 3e6 }), downPpm: fc.nat(1e6) });
    const lie = fc.record({ observedS: fc.constantFrom(1, 4e9), downPpm: fc.constantFrom(0, 1e6) });
    await fc.assert(
      fc.property(fc.array(seen, { minLength: 2, maxLength: 12 }), lie, (honest, told) => {
        const uptime = uptimeFrom([...honest, ...Array<Seen>(Math.floor((honest.length + 1) / 2)).fill(told)]);
        const { ratio = NaN, observedMs = NaN } = uptime ?? {};
        expect(honest.map(({ downPpm }) => (1e6 - downPpm) / 1e6)).toContain(ratio);
        expect(honest.map(({ observedS }) => observedS * 1_000)).toContain(observedMs);
      }),
      { seed: 84 },
    );
  });

  test("counts one report of each observer under any key of a rotation, and none under another key", () => {
    const observers = [[8], [8], [1, 8], [9]].map((keys, i) => unsignedState(`o-${i}`, { uptimes: about(keys) }));
    const options = { formerKeys: [keyOf(8)], identityOf: (key: string) => (key === keyOf(1) ? keyOf(8) : key) };
    const uptimeBy = (some: typeof observers) => reputationsOf([SUBJECT, ...some], options).nodes[0]?.uptime;
    expect(uptimeBy(observers)?.observers).toBe(3);
    expect(uptimeBy(observers.slice(1))).toBeUndefined();
  });

  test("adds at most 15 bytes to a record for each observed node", () => {
    const sizeWith = (nodes: number[]): number => encodeState(state({ uptimes: about(nodes) })).length;
    expect(sizeWith([2, 3]) - sizeWith([2])).toBe(15);
  });

  test("reads the reports as they were signed, and refuses columns of different lengths", () => {
    const uptimes = [...about([2]), ...about([3], MINUTE)];
    expect(signedState(1, [], { uptimes }).record.uptimes).toEqual(uptimes);
    expect(() => encodeState(state({ uptimes: [{ keyId: "ab", ...MONTH }] }))).toThrow("uptimes.key_ids: must have");
  });
});

describe("reputationsOf: one of four nodes is gone", () => {
  function threeNodes(remembered: number[], seen?: Parameters<typeof mesh>[1]) {
    return mesh(3, seen).map(({ record }, i) =>
      signedState(i + 1, record.links ?? [], { uptimes: about(remembered.filter((node) => node !== i + 1)) }),
    );
  }

  test("keeps the others' scores and uptimes, and hashes what release 0.5 computes", () => {
    const reputations = reputationsOf(threeNodes([1, 2, 3, 4]));
    expect(reputations.nodes.map(reputationOf)).toEqual(Array(3).fill({ score: 1, observers: 2 }));
    expect(reputations.nodes.map(({ uptime }) => uptime?.ratio)).toEqual([0.96, 0.96, 0.96]);
    const withoutHistory = reputationsOf(mesh(3));
    expect(reputationBytes(reputations)).toEqual(reputationBytes({ ...withoutHistory, records: reputations.records }));
  });

  test("lets no liar set a score", () => {
    const { nodes } = reputationsOf(threeNodes([1, 2, 3, 4], (from) => (from === 1 ? { received: 60 } : {})));
    expect(nodes.filter(reputationOf).map(({ node }) => node)).toEqual(["node-1"]);
  });

  test("gives no scores to a cluster that never had four nodes, or to records of earlier releases", () => {
    for (const states of [threeNodes([1, 2, 3]), mesh(3)])
      expect(reputationsOf(states).nodes.filter(reputationOf)).toEqual([]);
  });
});

describe("withReputations", () => {
  test("gives a dead node no score", () => {
    const views = [true, false].map((alive) => fullView({ view: { alive } }));
    const scored = withReputations(views, reputationsOf(mesh(4)));
    expect(scored.map(({ reputation }) => reputation?.score)).toEqual([1, undefined]);
  });
});

describe("dependabilityOf", () => {
  test.each([
    [0.6, 1 / 144, 0.17],
    [1, 1 / 144, 0.285],
    [23 / 24, 30, 0.62],
    [1, 1, 0.72],
    [1, 10, 0.995],
    [0.999, 30, 1],
    [0, 30, 0],
  ])("rates an uptime of %d over %d days as %d", (ratio, days, expected) => {
    expect(dependabilityOf({ ratio, observedMs: days * DAY_MS })).toBeCloseTo(expected, 2);
  });
});
