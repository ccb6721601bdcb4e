import type { PastFault } from "../../../../../src/beacon/diagnosis/history/past.js";
import { type ClusterHealth, clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import type { Fault } from "../../../../../src/beacon/incidents/observed.js";
import { listFaults } from "../../../../../src/cli/views/nodes/fault-list.js";
import { at, down, fault } from "../../../features/incidents/some-faults.js";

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

function past(nodes: string[], kind: PastFault["kind"], sinceS: number, untilS: number): PastFault {
  const place = { scope: nodes.length === 1 ? "host" : "link", nodes, from: "x", to: "y", links: 1 } as const;
  return { kind, level: "bad", what: "loss", lossRatio: 0.1, sinceMs: at(sinceS), untilMs: at(untilS), ...place };
}

describe("listFaults", () => {
  test("an ongoing fault has its present figures, and the ID and beginning of its incident", () => {
    const findings = [fault(["a"], 300, { lossRatio: 0.05 }).finding, fault(["b"], 590).finding];
    expect(listFaults(verdictWith({ findings }), [incident(fault(["a"], 0, { lossRatio: 0.3 }))])).toMatchObject([
      { id: "3f9a1c07", sinceMs: at(0), untilMs: null, figures: { lossPercent: 5 } },
      { id: null, sinceMs: at(590) },
    ]);
  });

  test("a stored incident replaces what the signed history makes of it later, but not other faults", () => {
    const verdict = verdictWith({ past: [past(["c"], "loss", 200, 300), past(["d", "a"], "no-answer", 0, 110)] });
    expect(listFaults(verdict, [incident(down("a", 0), { untilMs: at(120) })])).toMatchObject([
      { id: null, nodes: ["c"] },
      { id: "3f9a1c07", text: "a was down for 2 min." },
    ]);
  });

  test("an incident ends as soon as the verdict shows its end, and a part of another one is left out", () => {
    const stored = [incident(fault(["a"], 0)), incident(fault(["a", "b"], 0), { id: "00000000", partOf: "3f9a1c07" })];
    expect(listFaults(verdictWith({ past: [past(["a"], "loss", 0, 540)] }), stored)).toMatchObject([
      { id: "3f9a1c07", untilMs: at(540), text: "a lost packets for 9 min." },
    ]);
  });
});
