import { jest } from "@jest/globals";
import type { Finding } from "../../../../../src/beacon/diagnosis/findings.js";
import { judgeWatchedHosts } from "../../../../../src/beacon/diagnosis/summary/watched-hosts.js";
import { clusterHealthOf, healthForWorkOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { measuredLinks } from "../../../../../src/beacon/quality/links.js";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import type { Silence } from "../../../../../src/beacon/silence.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { nodeStates } from "../../../../../src/cli/listings/node-state.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import type { Core } from "../../../../../src/feature.js";
import { clusterObserver } from "../../../../../src/features/incidents/observer.js";
import { storedIncident } from "../../../../../src/features/incidents/store/incident-codec.js";
import { trackIncidents } from "../../../../../src/features/incidents/tracker.js";
import { bareView } from "../../../../harness/node-views.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { NOW_MS } from "../../../../harness/records.js";

const SIDECARS = new RankedCluster([{}, {}, {}, {}]).resample(0);

/** Each host has the losses that node-1, node-2 and so on report. Null means that it has never answered. */
function cluster(hosts: Record<string, (number | null)[]>, ofFirstHost: Partial<NodeView> = {}): NodeView[] {
  const signers = SIDECARS.map((view, index) => {
    const handshakes = Object.entries(hosts).map(([node, losses]) => {
      const lossRatio = losses[index];
      const fault = lossRatio ? { fault: { sinceMs: NOW_MS - 20_000, lossRatio } } : {};
      return { node, nodeId: node, service: "orders", sent: lossRatio === null ? 0 : 100, lost: 0, ...fault };
    });
    const { links: _, ...state } = view.state!.record;
    const record = { ...view.state!.record, ...decodeState(encodeState({ ...state, handshakes })) };
    return { ...view, state: { ...view.state!, record } };
  });
  return [...signers, ...Object.keys(hosts).map((id, i) => bareView(id, { id, ...(i === 0 && ofFirstHost) }))];
}

function shown(nodes: NodeView[]) {
  const verdict = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
  const { suspect, proof } = statusLineOf(verdict, NOW_MS);
  return `${verdict.level}: ${suspect} ${proof} [${nodeStates(nodes, NOW_MS, verdict)[4]?.text}]`;
}

describe("a host without a sidecar", () => {
  test.each([
    [[0.3, 0.4, 1], /^bad: db, a host of orders, loses packets\..* 3 sidecars lose about 40 %.*\[los/],
    [[1, 1], /^bad: db, a host of orders, does not answer\./],
    [[0.3], /^good: .* Probed by other nodes \(no sidecar\): db\. \[watched\]$/],
    [[null, null], /^good: .*\[watched\]$/],
    [[null, null, null, null], /^good: .* Not measured: db, .*\[not measured\]$/],
  ])("with the losses %j has the status %s", (db, text) => expect(shown(cluster({ db }))).toMatch(text));

  test("is judged only by trusted signers, and by reports on its present node ID", () => {
    const [first, ...others] = cluster({ db: [1, 1] });
    expect(judgeWatchedHosts([{ ...first!, trust: "unverified" }, ...others], []).findings).toEqual([]);
    expect(judgeWatchedHosts(cluster({ db: [1, 1] }, { id: "rebuilt" }), []).findings).toEqual([]);
  });

  test("has one fault when it is down", () => {
    const nodes = cluster({ db: [1, 1] }, { alive: false, fault: { what: "node-down" } });
    expect(clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }).findings).toHaveLength(1);
    expect(shown(nodes)).toMatch(/^bad: db is down\./);
  });

  const sides = [{ nodes: ["node-1", "node-2"] }, { nodes: ["node-3", "node-4"] }] as const;
  test.each<[Partial<Finding>, number[], number]>([
    [{ scope: "cluster" }, [0.3, 0.3], 0],
    [{ scope: "cluster", level: "degraded" }, [0.06, 0.06], 0],
    [{ scope: "cluster", level: "degraded" }, [0.3, 0.3], 1],
    [{ scope: "cluster", kind: "slow" }, [0.3, 0.3], 1],
    [{ nodes: ["node-1"] }, [0.3, 0.3], 0],
    [{ nodes: ["node-1"] }, [0.3, 0.3, 0.3], 1],
    [{ scope: "boundary", sides }, [0.3, 0.3], 0],
    [{ scope: "boundary", sides }, [0.3, 0.3, 0.3, 0.3], 1],
  ])("beside the finding %j, with the losses %j, has %d findings", (other, db, count) => {
    const cause: Finding = { kind: "loss", level: "bad", scope: "host", nodes: [], links: 3, ...other };
    expect(judgeWatchedHosts(cluster({ db }), [cause]).findings).toHaveLength(count);
  });

  test.each<[string, number[], number]>([
    ["excuses the signers of one of its sides", [0.3, 0.3], 0],
    ["does not excuse a loss that both sides see", [0.3, 0.3, 0.3], 1],
    ["does not excuse a host that has stopped answering", [1, 1], 1],
  ])("a boundary that has ended within the handshakes' window %s", (_, db, count) => {
    const ended: Finding = { kind: "loss", level: "bad", scope: "boundary", nodes: [], links: 4, sides };
    const findingsWithin = jest.fn((_ms: number) => [ended]);
    expect(judgeWatchedHosts(cluster({ db }), [], findingsWithin).findings).toHaveLength(count);
    expect(findingsWithin.mock.calls).toEqual([[130_000]]);
  });

  test("can be silenced, which hides no other host's fault", () => {
    const silences: Silence[] = [{ id: "s", mode: "silenced", target: { node: "db" }, kind: "loss", reason: "cable" }];
    expect(shown(cluster({ db: [0.3, 0.3] }, { silences }))).toMatch(/^good: .*loses packets \(silenced/);
    expect(shown(cluster({ db: [0.3, 0.3], other: [0.3, 0.3] }, { silences }))).toMatch(/^bad: other, a host/);
  });

  test("does not affect the placement of work", () => {
    expect(healthForWorkOf({ nodes: cluster({ db: [1, 1] }), silent: [], nowMs: NOW_MS }).level).toBe("good");
  });

  test("has an incident that names its service, and ends with a recovery", async () => {
    let nodes: NodeView[] = [];
    const observe = clusterObserver({
      view: { peek: async () => nodes, cache: { links: measuredLinks }, outages: () => [] },
      watch: { demand: { keepAlive: () => {} } },
      runtime: { clock: { nowMs: () => NOW_MS, monoMs: () => 0 } },
      self: {},
      agents: {},
    } as unknown as Core);
    let incidents: Incident[] = [];
    for (const db of [[0.3, 0.3, 0.3, 0.3], []]) {
      nodes = cluster({ db });
      const observation = (await observe(new AbortController().signal))!;
      const tracked = trackIncidents(incidents, { ...observation, previous: observation.present }, NOW_MS);
      incidents = tracked.map((incident) => storedIncident.read(JSON.parse(JSON.stringify(incident))));
    }
    expect(incidents).toMatchObject([{ untilMs: NOW_MS, finding: { kind: "loss", hint: { service: "orders" } } }]);
    expect(incidents[0]?.isCutShort).toBeUndefined();
  });
});
