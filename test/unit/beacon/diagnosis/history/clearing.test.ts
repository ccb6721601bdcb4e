import { diagnoseCluster } from "../../../../../src/beacon/diagnosis/diagnosis.js";
import { historyOf } from "../../../../../src/beacon/diagnosis/history/past.js";
import { clusterHealthOf, healthForWorkOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import { ClusterCache } from "../../../../../src/beacon/quality/cluster-cache.js";
import { listFaults } from "../../../../../src/cli/faults/fault-list.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import { nodeStates } from "../../../../../src/cli/listings/node-state.js";
import { verdictJson } from "../../../../../src/cli/faults/verdict-json.js";
import { HealthMetrics } from "../../../../../src/sidecar/view/health-metrics.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import type { FaultKindName } from "../../../../harness/stories/fault-kinds.js";
import { playStory } from "../../../../harness/stories/play.js";

const FAULTY_HOST = { scope: "host", hosts: [2] } as const;

/** Returns what the cluster looks like every five seconds after the repair, while only single links have findings. */
async function lastMinutesOf(kind: FaultKindName, faultSize: number, size: number) {
  const faults = [{ kind, size: faultSize, place: FAULTY_HOST, startS: 60 }];
  const looks = await playStory({ seed: 11, size, pastHours: 1, faults });
  return looks
    .filter(({ phase, verdict }) => phase === "repair" && verdict.findings.some(({ scope }) => scope === "link"))
    .map(({ nodes, nowMs }) => ({ nodes, nowMs, silent: [] }));
}

describe.each([
  ["loss", 0.2, 4, "host-2 loses packets."],
  ["loss", 0.05, 5, "host-2 loses packets."],
  ["mtu", 1_300, 4, "host-2 drops large packets."],
] as const)("joinClearingLinks: after the repair of %s %d at one of %i nodes", (kind, faultSize, size, headline) => {
  let moments: Awaited<ReturnType<typeof lastMinutesOf>>;
  beforeAll(async () => {
    moments = await lastMinutesOf(kind, faultSize, size);
    if (moments.length === 0) throw new Error("the links of this story recover all at once");
  });

  test("every view shows one ongoing fault of the node, and sends nobody to the cables", () => {
    for (const moment of moments) {
      const { nodes, nowMs } = moment;
      const verdict = clusterHealthOf(moment);
      expect(statusLineOf(verdict, nowMs)).toMatchObject({
        suspect: headline,
        advice: "The fault of host-2 seems to have ended. Wait a few minutes, until all links have confirmed that.",
      });
      expect(listFaults(verdict)).toMatchObject([{ scope: "host", nodes: ["host-2"], untilMs: null }]);
      expect(verdictJson(verdict, nowMs).findings).toMatchObject([{ scope: "host", nodes: ["host-2"] }]);
      const states = nodeStates(nodes, nowMs, verdict);
      expect(nodes.filter((_, i) => states[i]?.tone === "bad").map(({ name }) => name)).toEqual(["host-2"]);
      expect(states.filter(({ text }) => text.includes("link"))).toEqual([]);
    }
  });

  test("the metrics still name the node, which keeps the alerts of its links quiet", async () => {
    for (const { nodes, nowMs } of moments) {
      const metrics = new HealthMetrics({
        clock: manualClock(nowMs),
        probe: { linkReports: () => [] },
        view: { peek: async () => [...nodes], outages: () => [], cache: new ClusterCache() },
        diagnosis: { current: undefined },
        peerRecords: { members: [], isAlive: () => true },
      });
      expect(await metrics.findings()).toMatchObject([{ scope: "host", nodes: ["host-2"] }]);
    }
  });

  test("placement does not take the node for bad", () => {
    expect(moments.flatMap((moment) => healthForWorkOf(moment).suspects)).toEqual([]);
  });

  test("a link that is still faulty long afterwards has a fault of its own", () => {
    const { nodes, nowMs } = moments.at(-1)!;
    const scopesAfter = (ms: number) => {
      const { findings } = diagnoseCluster({ nodes, nowMs });
      return historyOf(nodes, { missed: [], findings }, nowMs + ms).findings.map(({ scope }) => scope);
    };
    expect(new Set(scopesAfter(0))).toEqual(new Set(["host"]));
    expect(new Set(scopesAfter(600_000))).toEqual(new Set(["link"]));
  });
});
