/** Tests that the instances of a service are ordered by a policy. */
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { routeDocument, routeLine } from "../../../src/cli/placement/decisions/ranking.js";
import { type DecideInput, NONE_WARNED } from "../../../src/policy/decide.js";
import { type Instance, type Route, route } from "../../../src/policy/route.js";
import { evaluator } from "../../harness/candidates.js";
import { linkedView } from "../../harness/links.js";
import { bareView, fullView, STARVED } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

const latency = (ms: number) => ({ latency: { us: ms * 1_000, source: "measured" as const } });
const nodes = [
  fullView({ name: "node-1", key: 1, beacon: latency(40) }),
  fullView({ name: "node-2", key: 2, beacon: latency(10) }),
  fullView({ name: "node-3", key: 3, beacon: latency(1) }),
  fullView({ name: "node-4", key: 4, beacon: latency(90) }),
  bareView("node-5"),
];
const on = (node: string, id = "web", address = "192.0.2.1", port = 8080): Instance => ({ node, id, address, port });
const INSTANCES = [
  on("node-1", "web-b", "192.0.2.1", 8081),
  on("node-2", "web", "2001:db8::2"),
  on("node-1", "web-a"),
  on("node-4"),
  on("node-5"),
  on("node-9"),
];
const near = (mode: string) => ({
  spawn: evaluator({ mode, rules: { max_latency_ms: 50 }, scoring: { latency_weight: 1 } }),
});

describe("route", () => {
  test("orders instances by node rank and ID, and omits excluded, unverified and unknown nodes with reasons", async () => {
    const found = await route(INSTANCES, { nodes, policies: near("enforce"), nowMs: NOW_MS });
    expect(routeLine(found)).toBe("[2001:db8::2]:8080 192.0.2.1:8080 192.0.2.1:8081");
    // The scale covers only nodes that run the service, so it ignores the lower latency of node-3.
    expect(found.instances.map(({ node, id, scorePpm }) => [node, id, scorePpm])).toEqual([
      ["node-2", "web", 1_000_000],
      ["node-1", "web-a", 0],
      ["node-1", "web-b", 0],
    ]);
    expect(routeDocument("web", found)).toMatchObject({
      service: "web",
      policies: [{ role: "spawn", mode: "enforce" }],
      instances: [
        { node: "node-2", asGoodAsFirst: true },
        { node: "node-1", asGoodAsFirst: false },
        { node: "node-1", asGoodAsFirst: false },
      ],
      turnedAway: expect.arrayContaining([
        {
          node: "node-4",
          failures: [{ policy: "test", rule: "max_latency_ms", said: "max_latency_ms: 90 ms > 50 ms" }],
        },
        { node: "node-5", failures: [expect.objectContaining({ rule: "verified_only" }), expect.anything()] },
      ]),
    });
  });

  test("puts instances on nodes that break a permissive policy last", async () => {
    const found = await route(INSTANCES, { nodes, policies: near("permissive"), nowMs: NOW_MS });
    expect(found.instances.map(({ node, status }) => [node, status])).toEqual([
      ["node-2", "eligible"],
      ["node-5", "eligible"],
      ["node-1", "eligible"],
      ["node-1", "eligible"],
      ["node-4", "violating"],
    ]);
  });

  test("returns no instance and an empty line if no node runs the service", async () => {
    const found = await route([], { nodes, policies: near("enforce"), nowMs: NOW_MS });
    expect([found.instances, routeLine(found), found.decision.table.size]).toEqual([[], "", 0]);
  });
});

describe("route with a link rule", () => {
  const rules = { max_latency_ms: 50, links: [{ service: "db", max_latency_ms: 400 }] };
  const services = new Map([["db", [{ node: "node-3" }]]]);
  const routed = (more: Partial<DecideInput>) =>
    route(INSTANCES, { nodes, policies: { spawn: evaluator({ rules }) }, nowMs: NOW_MS, ...more });
  const nodesOf = ({ instances }: Route) => [...new Set(instances.map(({ node }) => node))];

  test.each(["spawn", "cluster"])(
    "keeps the other rules and the hash of a %s policy without its target",
    async (role) => {
      const policy = evaluator({ rules });
      const found = await routed({ policies: { [role]: policy } });
      expect([nodesOf(found), found.ignoresUnknownLinks]).toEqual([["node-2", "node-1"], true]);
      expect(routeDocument("web", found).policies).toEqual([{ role, ...policy.identity }]);
    },
  );

  test("still leaves out a bad node without the target, and names it", async () => {
    const found = await routed({ warned: { ...NONE_WARNED, faulty: new Map([["node-2", "loses packets"]]) } });
    expect(nodesOf(found)).toEqual(["node-1"]);
    expect(routeDocument("web", found).leftOut).toEqual([{ node: "node-2", reason: "loses packets" }]);
  });

  test("counts a target on a dead host as missing", async () => {
    const withDeadHost = nodes.map((view) => (view.name === "node-3" ? { ...view, alive: false } : view));
    expect(nodesOf(await routed({ services, nodes: withDeadHost }))).toEqual(["node-2", "node-1"]);
  });

  test("rejects unknown links if the target is there, or if the policy says so", async () => {
    expect(nodesOf(await routed({ services }))).toEqual([]);
    expect(nodesOf(await routed({ policies: { spawn: evaluator({ rules, unknown: { link: "reject" } }) } }))).toEqual(
      [],
    );
  });
});

describe("route with a node that is short of CPU", () => {
  const starved = (key: number) => linkedView(key, [], STARVED);
  const instances = [on("node-1"), on("node-2"), on("node-3")];
  const orderOf = async (...all: NodeView[]) => {
    const document = routeDocument("web", await route(instances, { nodes: all, policies: {}, nowMs: NOW_MS }));
    expect(document.leftOut).toEqual([]);
    return document.instances.map(({ node, asGoodAsFirst }) => [node, asGoodAsFirst]);
  };

  test("puts its instances behind those of slower nodes", async () => {
    expect(await orderOf(starved(1), fullView({ name: "node-2", key: 2, beacon: latency(90) }))).toEqual([
      ["node-2", true],
      ["node-1", false],
    ]);
  });

  test("ranks as usual if all nodes are", async () => {
    expect((await orderOf(starved(1), starved(2))).map(([, isAsGood]) => isAsGood)).toEqual([true, true]);
  });
});
