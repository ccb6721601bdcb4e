import { formatUtcTime } from "../../../../src/base/text/time-text.js";
import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import type { LinkFault } from "../../../../src/beacon/records/record.js";
import { listFaults, withIncidentTimes } from "../../../../src/cli/faults/fault-list.js";
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { NOW_MS } from "../../../harness/records.js";
import { type ShownCluster, viewsOf } from "../../../harness/shown-cluster.js";
import { at, fault } from "../../features/incidents/some-faults.js";

const time = (seconds: number): string => formatUtcTime(at(seconds), NOW_MS);

/** The fault of node-2 begins on its link to node-1, and later on its other links. */
function verdictOf(what: LinkFault["what"], firstS: number, laterS: number, more: Partial<ShownCluster> = {}) {
  const faultOf = (a: number, b: number): LinkFault | undefined =>
    a === 2 || b === 2 ? { what, lossRatio: 0.15, sinceMs: at(a * b === 2 ? firstS : laterS) } : undefined;
  return clusterHealthOf({ nodes: viewsOf({ hosts: 4, faultOf, ...more }), silent: [], nowMs: NOW_MS });
}

function incident({ finding }: Fault, more: Partial<Incident> = {}): Incident {
  const sinceMs = finding.sinceMs ?? 0;
  return { id: "3f9a1c07", finding, level: "bad", sinceMs, lastSinceMs: sinceMs, occurrences: 1, actions: [], ...more };
}

describe("a fault that spreads from a link to its node", () => {
  test.each([-190, -600])("has both starts in the status line and on its links, if the first is at %i s", (firstS) => {
    const verdict = withIncidentTimes(verdictOf("loss", firstS, -100), [
      incident(fault(["node-1", "node-2"], firstS - 3)),
    ]);
    const starts = verdict.bad.map(({ sinceMs = 0 }) => sinceMs).sort((a, b) => a - b);
    expect(starts.slice(1)).toEqual([at(-100), at(-100)]);
    expect(Math.abs((starts[0] ?? 0) - at(firstS))).toBeLessThanOrEqual(3_000);
    expect(statusLineOf(verdict, NOW_MS).proof).toContain(
      `15 % loss. It showed on node-1 ↔ node-2 at ${formatUtcTime(starts[0] ?? 0, NOW_MS)} UTC, and on more links at ${time(-100)} UTC.`,
    );
  });

  test("has its incident's one start if the links only noticed it some seconds apart", () => {
    const stored = [incident(fault(["node-2"], -112))];
    const verdict = withIncidentTimes(verdictOf("loss", -110, -100), stored);
    expect(verdict.bad.map(({ sinceMs }) => sinceMs)).toEqual(Array(3).fill(at(-112)));
    expect(statusLineOf(verdict, NOW_MS).proof).toMatch(new RegExp(`15 % loss since ${time(-112)} UTC\\.$`));
  });

  test.each([false, true])("dates a node's outage by its last links, also if Consul has noticed it: %s", (isDown) => {
    const otherFaults = (host: number) =>
      isDown && host !== 2
        ? [{ peer: "node-2", fault: { what: "no-answer" as const, sinceMs: at(host === 1 ? -169 : -100) } }]
        : [];
    const more = {
      isDown: (host: number) => isDown && host === 2,
      stateOf: (host: number) => ({ otherFaults: otherFaults(host) }),
    };
    expect(listFaults(verdictOf("no-answer", -169, -100, more))).toMatchObject([
      { nodes: ["node-2"], sinceMs: at(-100) },
    ]);
  });
});

describe("a fault that returns", () => {
  const verdict = verdictOf("loss", -20, -20);
  const earlier = incident(fault(["node-2"], -900), { untilMs: at(-560) });

  test("does not take the start, size and ID of the incident that has ended", () => {
    expect(listFaults(verdict, [earlier])).toMatchObject([
      { id: null, sinceMs: at(-20), untilMs: null },
      { id: earlier.id, sinceMs: at(-900), untilMs: at(-560) },
    ]);
  });

  test("says so once its incident does", () => {
    const returned = incident(fault(["node-2"], -900), { occurrences: 2, lastSinceMs: at(-20) });
    expect(statusLineOf(withIncidentTimes(verdict, [returned]), NOW_MS).proof).toContain(
      `since ${time(-20)} UTC. The fault has returned, and has now occurred 2 times.`,
    );
  });
});
