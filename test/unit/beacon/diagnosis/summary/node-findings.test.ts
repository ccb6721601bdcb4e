/** Follows a lack of sockets from the node's signed state to silences, the choice of nodes and stored incidents. */
import { clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import type { NodeState } from "../../../../../src/beacon/records/record.js";
import type { Silence } from "../../../../../src/beacon/silence.js";
import { storedFormOf, storedIncident } from "../../../../../src/features/incidents/store/incident-codec.js";
import { warningsByCause } from "../../../../../src/policy/node-warnings.js";
import { linkedView } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { silence, silencedCluster } from "../../../../harness/silenced-cluster.js";

const sinceMs = NOW_MS - 120_000;
const NO_PORTS = { shortage: { resource: "ports", sinceMs } };
const STARVED = { isTooBusy: true, starvedSinceMs: sinceMs, hostDelay: { p50Us: 20_000, p95Us: 50_000 } } as const;

function nodesWith(own: Partial<NodeState>, ...silences: Silence[]) {
  return silencedCluster([]).map((view, i) =>
    i === 2 ? linkedView(3, view.state?.record.links ?? [], own, { silences }) : view,
  );
}
const findingsWith = (...given: Parameters<typeof nodesWith>) =>
  clusterHealthOf({ nodes: nodesWith(...given), silent: [], nowMs: NOW_MS }).findings;
const accepted = (kind: string) => silence({ node: "node-3" }, kind, { mode: "accepted" });

describe("a node without free ports", () => {
  test.each([
    ["alone", NO_PORTS, [], ["no-sockets"]],
    ["if it is starved too", { ...NO_PORTS, ...STARVED }, [], ["no-sockets", "too-busy"]],
    ["under a stored silence of too-busy", NO_PORTS, [accepted("too-busy")], []],
    ["under its own silence", { ...NO_PORTS, ...STARVED }, [accepted("no-sockets")], ["too-busy"]],
  ])("has its findings %s", (_name, own, silences, kinds) => {
    expect(findingsWith(own, ...silences).map(({ kind }) => kind)).toEqual(kinds);
  });

  test("is avoided only if it is starved too", () => {
    const starvedWith = (own: Partial<NodeState>) => [...warningsByCause(nodesWith(own), NOW_MS).starved.keys()];
    expect(starvedWith(NO_PORTS)).toEqual([]);
    expect(starvedWith({ ...NO_PORTS, ...STARVED })).toEqual(["node-3"]);
  });

  test("is stored under a kind that every reader knows, and read with its own", () => {
    const [finding] = findingsWith(NO_PORTS);
    const times = { sinceMs, lastSinceMs: sinceMs, occurrences: 1 };
    const incident: Incident = { id: "3f9a1c07", finding: finding!, level: "degraded", actions: [], ...times };
    const stored = JSON.parse(JSON.stringify(storedFormOf(incident))) as Incident;
    expect(stored.finding).toMatchObject({ kind: "too-busy", hint: { type: "shortage" } });
    expect(storedIncident.read(stored).finding.kind).toBe("no-sockets");
  });
});
