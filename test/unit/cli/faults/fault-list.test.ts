import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import { type ClusterHealth, clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import { listFaults, presentIfWorse, withIncidentTimes } from "../../../../src/cli/faults/fault-list.js";
import { topText } from "../../../../src/cli/listings/top.js";
import { at, down, ended, fault } from "../../features/incidents/some-faults.js";

const verdictWith = (more: Partial<ClusterHealth>): ClusterHealth => ({
  ...clusterHealthOf({ nodes: [], silent: [], nowMs: at(600) }),
  ...more,
});

function incident(of: Fault, more: Partial<Incident> = {}): Incident {
  return {
    id: "3f9a1c07",
    level: "bad",
    sinceMs: at(0),
    occurrences: 1,
    lastSinceMs: at(0),
    actions: [],
    ...of,
    ...more,
  };
}

function past(nodes: string[], kind: Fault["finding"]["kind"], sinceS: number, untilS: number) {
  return ended(fault(nodes, sinceS, { kind }), untilS);
}

describe("listFaults", () => {
  test("an ongoing fault has the ID, the beginning and the size of its incident", () => {
    const faults = [fault(["a"], 300, { lossRatio: 0.05 }), fault(["b"], 590)];
    expect(listFaults(verdictWith({ faults }), [incident(fault(["a"], 0, { lossRatio: 0.3 }))])).toMatchObject([
      { id: "3f9a1c07", sinceMs: at(0), untilMs: null, figures: { lossPercent: 30 } },
      { id: null, sinceMs: at(590) },
    ]);
  });

  test("a stored incident replaces what the signed history makes of it later, but not other faults", () => {
    const verdict = verdictWith({ ended: [past(["c"], "loss", 200, 300), past(["d", "a"], "no-answer", 0, 110)] });
    expect(listFaults(verdict, [incident(down("a", 0), { untilMs: at(120) })])).toMatchObject([
      { id: null, nodes: ["c"] },
      { id: "3f9a1c07", text: "a was down for 2 min." },
    ]);
  });

  test("an incident ends as soon as the verdict shows its end, and a part of another one is left out", () => {
    const stored = [incident(fault(["a"], 0)), incident(fault(["a", "b"], 0), { id: "00000000", partOf: "3f9a1c07" })];
    expect(listFaults(verdictWith({ ended: [past(["a"], "loss", 0, 540)] }), stored)).toMatchObject([
      { id: "3f9a1c07", untilMs: at(540), text: "a lost packets for 9 min." },
    ]);
  });
});

describe("presentIfWorse", () => {
  const recorded = fault(["a"], 0, { lossRatio: 0.2 });

  test.each([
    { node: "a", lossRatio: 0.25, shown: 0.25 },
    { node: "a", lossRatio: 0.201, shown: undefined },
    { node: "a", lossRatio: 0.15, shown: undefined },
    { node: "b", lossRatio: 0.25, shown: undefined },
  ])(
    "returns $shown for an incident of a with 20 % loss, if $node now loses $lossRatio",
    ({ node, lossRatio, shown }) => {
      const verdict = verdictWith({ faults: [fault([node], 0, { lossRatio })] });
      expect(presentIfWorse(incident(recorded), verdict)?.lossRatio).toBe(shown);
    },
  );

  test("keeps the figure of an incident that has ended", () => {
    const verdict = verdictWith({ faults: [fault(["a"], 500, { lossRatio: 0.5 })] });
    expect(presentIfWorse(incident(recorded, { untilMs: at(100) }), verdict)).toBeUndefined();
  });
});

describe("withIncidentTimes", () => {
  test("gives the last occurrence its incident's start and end, and leaves other faults alone", () => {
    const spans = [
      ["a", 310, 560],
      ["a", 0, 60],
      ["b", 310, 560],
    ] as const;
    const verdict = verdictWith({ ended: spans.map(([node, from, to]) => past([node], "large-packets", from, to)) });
    const times = { occurrences: 2, lastSinceMs: at(300), untilMs: at(470) };
    const { ended: all } = withIncidentTimes(verdict, [incident(fault(["a"], 0, { kind: "large-packets" }), times)]);
    expect(all.map(({ sinceMs, untilMs }) => [sinceMs, untilMs])).toEqual(
      [
        [300, 470],
        [0, 60],
        [310, 560],
      ].map((span) => span.map(at)),
    );
  });
});

describe("the faults of cluster top", () => {
  test("are the same list, with each incident's ID and returns", () => {
    const verdict = verdictWith({ faults: [fault(["b"], 590)], ended: [past(["a"], "no-answer", 60, 120)] });
    const incidents = [incident(down("a", 0), { untilMs: at(120), occurrences: 2 })];
    const lines = topText({ nodes: [], silent: [], verdict, incidents, nowMs: at(600) }).split("\n");
    expect(lines.slice(-3).map((line) => line.split(/ {2,}/).slice(2))).toEqual([
      ["ID", "FAULT (UTC)"],
      ["-", "b loses packets."],
      ["3f9a1c07", "a was down 2 times in 2 min."],
    ]);
  });
});
