import { ClusterCache } from "../../../../src/beacon/quality/cluster-cache.js";
import type { Member } from "../../../../src/agents/consul/api.js";
import type { DependencyOutage, NodeView } from "../../../../src/beacon/trust/node-view.js";
import { HealthMetrics } from "../../../../src/sidecar/view/health-metrics.js";
import { type OwnNetworkDiagnosis } from "../../../../src/sidecar/view/own-diagnosis.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { fullView } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";
import { silence, silencedCluster } from "../../../harness/silenced-cluster.js";

const LOSS = silence({ node: "node-3" }, "loss");

function fixture(linkReports: object[] = [], members: Member[] = [], outages: DependencyOutage[] = []) {
  const world = {
    clock: manualClock(NOW_MS),
    nodes: undefined as NodeView[] | undefined,
    failedInGossip: [] as string[],
  };
  const diagnosis = { current: undefined as OwnNetworkDiagnosis | undefined };
  const metrics = new HealthMetrics({
    clock: world.clock,
    probe: { linkReports: () => linkReports as never },
    view: { peek: async () => world.nodes, outages: () => outages, cache: new ClusterCache() },
    diagnosis,
    peerRecords: { members, isAlive: (node) => !world.failedInGossip.includes(node) },
  });
  return { world, diagnosis, metrics };
}

describe("HealthMetrics", () => {
  test("blames no peer while this node has lost Consul and all other members", async () => {
    const outage = { source: "consul-servers", reason: "no-answer", sinceMs: NOW_MS, forMs: 0 } as const;
    const { world, metrics } = fixture([], [{ name: "node-1", address: "", status: "alive" }], [outage]);
    world.nodes = silencedCluster([]);
    for (const view of world.nodes.slice(1)) Object.assign(view, { alive: undefined, fault: { what: "no-answer" } });
    world.failedInGossip = world.nodes.slice(1).map(({ name }) => name);
    expect(await metrics.findings()).toEqual([]);
    expect(await metrics.cluster()).toMatchObject({ "hosts-down": 0 });
  });

  test("lists the open faults of each link that has been checked", () => {
    const faults = [
      { what: "loss", sinceMs: 1 },
      { what: "delay", sinceMs: 1, untilMs: 2 },
    ];
    const { metrics } = fixture([{ peer: "b", faults }, { peer: "c", faults: [] }, { peer: "unchecked" }]);
    expect(metrics.links()).toEqual([
      { peer: "b", found: ["loss"] },
      { peer: "c", found: [] },
    ]);
  });

  test("reports this node's findings only while the cluster is not watched and they are not known", async () => {
    const { world, diagnosis, metrics } = fixture();
    expect([await metrics.cluster(), await metrics.findings()]).toEqual([undefined, []]);
    const own = { findings: [{ kind: "loss", scope: "host", nodes: ["a"] }] } as unknown as OwnNetworkDiagnosis;
    diagnosis.current = own;
    expect(await metrics.findings()).toEqual(own.findings);
    diagnosis.current = {
      ...own,
      silenced: own.findings.map((one) => ({ silence: { ...LOSS, mode: "known" }, ...one })),
    };
    expect(await metrics.findings()).toEqual([]);
    [diagnosis.current, world.nodes] = [own, [fullView()]];
    expect(await metrics.findings()).toEqual([]);
  });

  test("keeps its counts and findings under a silence, and marks only what no other finding shares", async () => {
    const { world, metrics } = fixture();
    const lossy = ["1-3", "1-2"].map((link) => [link, { what: "loss", lossRatio: 0.1 }] as const);
    world.nodes = silencedCluster(lossy, [LOSS]);
    expect(await metrics.cluster()).toMatchObject({ "links-bad": 2 });
    expect(await metrics.findings()).toHaveLength(2);
    expect(await metrics.silencedFindings()).toMatchObject([{ scope: "link", nodes: ["node-3"] }]);
  });

  test.each([
    { silent: [2], failed: [] },
    { silent: [2, 4], failed: [] },
    { silent: [2, 3, 4, 5], failed: [] },
    { silent: [2, 4], failed: ["node-4"] },
    { silent: [2, 3], failed: ["node-2", "node-3"] },
  ])("without Consul, blames of the silent nodes $silent those that gossip has lost: $failed", async (one) => {
    const { world, metrics } = fixture();
    const views = silencedCluster([]);
    for (const view of views.filter((_, i) => one.silent.includes(i + 1))) {
      delete view.alive;
      view.fault = { what: "no-answer", sinceMs: NOW_MS - 8_000 };
    }
    [world.nodes, world.failedInGossip] = [views, one.failed];
    expect((await metrics.findings()).flatMap(({ nodes }) => nodes)).toEqual(one.failed);
    expect(await metrics.cluster()).toEqual({ "hosts-down": one.failed.length, "hosts-bad": 0, "links-bad": 0 });
  });

  test("counts a node that is down, after the cached result has expired", async () => {
    const { world, metrics } = fixture();
    world.nodes = [fullView(), fullView({ name: "node-2", key: 2 })];
    expect(await metrics.cluster()).toEqual({ "hosts-down": 0, "hosts-bad": 0, "links-bad": 0 });
    world.nodes = [
      fullView(),
      fullView({ name: "node-2", key: 2, view: { alive: false, fault: { what: "node-down" } } }),
    ];
    world.clock.ms = 59;
    expect(await metrics.cluster()).toMatchObject({ "hosts-down": 0 });
    world.clock.ms = 60;
    expect(await metrics.cluster()).toMatchObject({ "hosts-down": 1 });
  });
});
