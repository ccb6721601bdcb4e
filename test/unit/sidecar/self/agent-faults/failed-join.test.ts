import { parseFailedJoin } from "../../../../../src/sidecar/self/agent-faults/failed-join.js";

const CONFLICT = "Member 'web-7' has conflicting node ID 'c0cad56f-2610-51b7-54de-d504884961d4' with";

describe("parseFailedJoin", () => {
  test.each([
    [`\t* Failed to join 192.0.2.1: ${CONFLICT} this agent's ID`, { reason: "node-id", twin: "web-7" }],
    [
      "  | \\t* Failed to join [fd00::1]:8301: dial tcp [fd00::1]:8301: i/o timeout",
      { reason: "blocked", endpoint: "[fd00::1]:8301" },
    ],
    [
      "\t* Failed to join 192.0.2.1: dial tcp 192.0.2.1:8309: connect: connection refused",
      { reason: "refused", endpoint: "192.0.2.1:8309" },
    ],
    [`\t* Failed to join 192.0.2.1: ${CONFLICT} member 'web-8'`, undefined],
    [`2026-01-01T00:00:00Z [WARN] memberlist: ignoring alive message: ${CONFLICT} this agent's ID`, undefined],
    ["\t* Failed to join x: dial tcp secret:1: i/o timeout", undefined],
  ])("%j", (line, expected) => {
    expect(parseFailedJoin(line)).toEqual(expected);
  });
});
