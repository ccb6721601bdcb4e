import type { RecordDigest } from "../../../../../src/beacon/records/record-digest.js";
import { ClockClaims } from "../../../../../src/sidecar/watch/clocks/clock-claims.js";
import { NOW_MS } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

/** Returns a function that lets time pass, while records of the peers n0, n1… arrive with these offsets in seconds. */
function nodeWith(peers: number, isBacklog = false) {
  const clock = manualClock(NOW_MS);
  const names = ["own", ...Array.from({ length: peers }, (_, i) => `n${i}`)];
  const claims = new ClockClaims({
    clock,
    self: { nodeRef: { node: "own", datacenter: "dc1" } },
    peerRecords: { nodes: new Map(names.map((name) => [name, {} as RecordDigest])), isAlive: () => true },
  });
  return (offsetsS: readonly number[], forS = 20): string[] => {
    for (const endMs = clock.ms + 1_000 * forS; clock.ms < endMs; clock.ms += 5_000) {
      const header = { datacenter: "dc1", epoch: 1, sequence: clock.ms, validityMs: 300_000 };
      for (const [i, offsetS] of offsetsS.entries())
        claims.observe({ node: `n${i}`, issuedAtMs: clock.nowMs() + 1_000 * offsetS, ...header }, isBacklog);
      claims.stateFields();
    }
    return (claims.stateFields().clockClaims ?? []).map(({ node, offsetMs }) => `${node} ${offsetMs / 1_000}`);
  };
}

describe("ClockClaims", () => {
  test.each([
    ["most peers are ahead", [41, 40, 39, 0], ["own -40"]],
    ["the only peer is ahead", [900], ["n0 900"]],
    ["one of two peers is ahead", [-2, 86_400], ["n1 86400"]],
    ["one peer's records are late", [0, 0, -500], []],
    ["all records are late", [-500, -500, -500], []],
  ])("%s", (_, offsetsS, expected) => {
    expect(nodeWith(offsetsS.length)(offsetsS)).toEqual(expected);
  });

  test("claims nothing while the only peer that it has read is ahead", () => {
    expect(nodeWith(4)([70])).toEqual([]);
  });

  test("accuses no peer if the other records may only be older", () => {
    expect(nodeWith(4, true)([28, 3, -8, -60])).toEqual([]);
  });

  test("withdraws its claim about a peer as soon as it is outvoted", () => {
    const pass = nodeWith(3);
    expect([pass([70, 0]), pass([70, 0, 70], 5)]).toEqual([["n0 70"], ["own -70"]]);
  });

  test("keeps the votes of peers that are not read again", () => {
    const pass = nodeWith(6, true);
    pass([70, 70, 0, 0, 0, 0]);
    expect(pass([70, 70], 1_800)).toEqual([]);
  });

  test("keeps its figure through noise, and its claim until the links have recovered", () => {
    const pass = nodeWith(2);
    const claims = [pass([60, 60]), pass([57, 58]), pass([0, 0]), pass([0, 0], 30)];
    expect(claims).toEqual([["own -60"], ["own -60"], ["own -60"], []]);
  });
});
