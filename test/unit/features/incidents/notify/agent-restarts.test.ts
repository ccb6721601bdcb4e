import { joinFaults } from "../../../../../src/beacon/diagnosis/summary/faults.js";
import type { UnresponsiveHost } from "../../../../../src/beacon/diagnosis/summary/members.js";
import type { NodeFault } from "../../../../../src/beacon/trust/node-view.js";
import { AgentRestarts } from "../../../../../src/features/incidents/notify/agent-restarts.js";
import { bareView } from "../../../../harness/node-views.js";

type Seen = NodeFault & Partial<UnresponsiveHost>;

/** The rounds are 25 s apart. Returns for each whether the node's fault must wait. */
function waits(...rounds: Seen[]): boolean[] {
  const restarts = new AgentRestarts();
  return rounds.flatMap((fault, round) => {
    const lost = {
      node: "n1",
      isDown: fault.what === "node-down",
      witnesses: 0,
      observers: 8,
      workloads: [],
      ...fault,
    };
    const faults = joinFaults({ missed: [lost], silenced: [] }, [], []);
    return faults.map(restarts.update(faults, [bareView("n1", { fault })], round * 25_000));
  });
}

describe("AgentRestarts", () => {
  test.each<Seen>([{ what: "agent-down" }, { what: "node-down" }])(
    "waits a minute for $what while the node replies to probes",
    (seen) => {
      expect(waits(seen, seen, seen, seen)).toEqual([true, true, true, false]);
    },
  );

  test("keeps waiting while the agent joins and the sidecar registers again", () => {
    expect(waits({ what: "agent-down" }, { what: "agent-down", agentAnswers: true }, { what: "sidecar-down" })).toEqual(
      [true, true, true],
    );
  });

  test.each<Seen>([
    { what: "node-down", isSilent: true },
    { what: "node-down", witnesses: 1 },
    { what: "node-down", observers: 0 },
    { what: "agent-down", agentCause: "frozen" },
  ])("ends the wait for %j", (seen) => {
    expect(waits({ what: "agent-down" }, seen)).toEqual([true, false]);
  });

  test("does not wait for a dead sidecar beside a running agent", () => {
    expect(waits({ what: "sidecar-down" })).toEqual([false]);
  });
});
