import { diagnoseHost } from "../../../../../src/beacon/diagnosis/own-host.js";
import { silenceCommandOf } from "../../../../../src/beacon/diagnosis/silences/words.js";
import { clusterHealthOf, healthForWorkOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { Silence } from "../../../../../src/beacon/silence.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { nodeStates } from "../../../../../src/cli/listings/node-state.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import { classifyNodes } from "../../../../../src/features/steering/round/node-conditions.js";
import { nodesWithWarnings } from "../../../../../src/policy/node-warnings.js";
import { NOW_MS } from "../../../../harness/records.js";
import { DOWN, type PlacedFault, silence, silencedCluster } from "../../../../harness/silenced-cluster.js";

const loss = (where: string, lossRatio = 0.1): PlacedFault => [where, { what: "loss", lossRatio }];
const mtu = (where: string, packetBytes: number): PlacedFault => [where, { what: "large-packets", packetBytes }];
const outage = (where: string, forMs: number): PlacedFault => [where, { what: "no-answer", sinceMs: NOW_MS - forMs }];
const NODE_3 = { node: "node-3" };
const LOSS_OF_3 = silence(NODE_3, "loss", { upTo: 0.3, reason: "cable ordered" });
const OFFICE = { meta: { site: "office" } };
const OFFICE_LINE = ["1-4", "1-5", "2-4", "2-5", "3-4", "3-5"].map((link) => loss(link));
const KNOWN = { knownUntilMs: NOW_MS + 1 };

const inputsOf = (nodes: readonly NodeView[]) => ({ nodes, silent: [], nowMs: NOW_MS });
/** Returns the level, the findings that raise an alarm, and the silenced ones. */
function sorted(...cluster: Parameters<typeof silencedCluster>) {
  const { level, findings, silenced } = clusterHealthOf(inputsOf(silencedCluster(...cluster)));
  const texts = (all: typeof findings) =>
    all.map(({ kind, scope, nodes }) => `${kind} ${scope === "boundary" ? scope : nodes.toSorted().join("+")}`);
  return [level, texts(findings), texts(silenced)];
}

describe("clusterHealthOf with silences", () => {
  test.each<[string, PlacedFault[], Silence, string]>([
    ["a node", [loss("3")], LOSS_OF_3, "loss node-3"],
    ["a link of the named node", [loss("1-3")], LOSS_OF_3, "loss node-1+node-3"],
    ["a link", [loss("1-2")], silence({ link: ["node-1", "node-2"] }, "loss"), "loss node-1+node-2"],
    ["a node by its metadata", [loss("4")], silence(OFFICE, "loss"), "loss node-4"],
    ["the line to nodes with the metadata", OFFICE_LINE, silence(OFFICE, "loss"), "loss boundary"],
    ["any place of the cluster", [loss("2")], silence({ cluster: true }, "loss"), "loss node-2"],
    ["the accepted MTU", [mtu("3", 1_492)], silence(NODE_3, "large-packets", { upTo: 1_476 }), "large-packets node-3"],
    [
      "a short outage of a flapping link",
      [outage("1-3", 30_000)],
      silence(NODE_3, "flapping"),
      "no-answer node-1+node-3",
    ],
  ])("is good if a silence covers %s", (_, faults, given, finding) => {
    expect(sorted(faults)).toEqual(["bad", [finding], []]);
    expect(sorted(faults, [given])).toEqual(["good", [], [finding]]);
  });

  describe("of a lossy node whose links also cross a slow boundary", () => {
    const slow = (where: string): PlacedFault => [where, { what: "slow", usualUs: 500, rttUs: 40_000 }];
    const faults = [loss("3"), ...["1-4", "1-5", "2-4", "2-5", "3-4", "3-5"].map(slow)];

    test("finds nothing that it would not find without the silence", () => {
      expect(sorted(faults)).toEqual(["bad", ["loss node-3", "slow boundary"], []]);
      expect(sorted(faults, [LOSS_OF_3])).toEqual(["bad", ["slow boundary"], ["loss node-3"]]);
      const accepted = silence({ cluster: true }, "slow", { mode: "accepted", upTo: 50_000 });
      expect(sorted(faults, [LOSS_OF_3, accepted])).toEqual(["good", [], ["loss node-3", "slow boundary"]]);
    });

    test("still finds a new kind of fault on that node", () => {
      expect(sorted([...faults, mtu("3", 1_400)], [LOSS_OF_3])[1]).toEqual(["large-packets node-3", "slow boundary"]);
    });
  });

  test.each<[string, PlacedFault[], Silence]>([
    ["a loss above its figure", [loss("3", 0.31)], LOSS_OF_3],
    ["a smaller MTU", [mtu("3", 1_280)], silence(NODE_3, "large-packets", { upTo: 1_476 })],
    ["another kind", [mtu("3", 1_400)], LOSS_OF_3],
    ["a neighbour's fault", [loss("2")], LOSS_OF_3],
    ["a link between others", [loss("1-2")], LOSS_OF_3],
    ["the node at one end of its link", [loss("3")], silence({ link: ["node-1", "node-3"] }, "loss")],
    ["a node without the metadata", [loss("3")], silence(OFFICE, "loss")],
    ["the line to a group that it names only in part", OFFICE_LINE, silence({ node: "node-4" }, "loss")],
    ["a long outage of a flapping link", [outage("1-3", 61_000)], silence(NODE_3, "flapping")],
    ["anything after its end", [loss("3")], { ...LOSS_OF_3, untilMs: NOW_MS }],
  ])("stays bad, because a silence does not cover %s", (_, faults, given) => {
    expect(sorted(faults, [given])).toEqual(["bad", sorted(faults)[1], []]);
  });

  test("reports a second kind of fault that the silenced finding had explained", () => {
    const faults = [loss("3"), mtu("3", 1_400)];
    expect(sorted(faults)).toEqual(["bad", ["loss node-3"], []]);
    expect(sorted(faults, [LOSS_OF_3])).toEqual(["bad", ["large-packets node-3"], ["loss node-3"]]);
    const both = [LOSS_OF_3, silence(NODE_3, "large-packets")];
    expect(sorted(faults, both)).toEqual(["good", [], ["loss node-3", "large-packets node-3"]]);
  });

  test("reports a link above the figure that is not the worst link of its silenced node", () => {
    const paths = (where: string, shareRatio: number, lossRatio: number): PlacedFault => [
      where,
      { what: "dead-paths", shareRatio, lossRatio },
    ];
    const faults = [paths("1-3", 0.1, 1), paths("2-3", 0.1, 1), paths("3-4", 0.1, 1), paths("3-5", 0.5, 0.95)];
    expect(sorted(faults, [silence(NODE_3, "some-paths", { upTo: 0.3 })])).toEqual([
      "bad",
      ["some-paths node-3+node-5"],
      ["some-paths node-3"],
    ]);
  });

  test("keeps the link between a silenced node and another bad node bad", () => {
    const faults = [loss("3"), ...["1-4", "2-4", "4-5"].map((link) => loss(link))];
    const { suspects, bad, silencedLinks } = clusterHealthOf(inputsOf(silencedCluster(faults, [LOSS_OF_3])));
    expect([suspects.map(({ node }) => node), bad.length, silencedLinks.length]).toEqual([["node-4"], 4, 3]);
  });

  test.each<[string, Partial<NodeView>]>([
    ["dies", DOWN],
    ["loses its Consul agent", { fault: { what: "agent-down" } }],
  ])("is bad if a node with a silence of loss %s, unless no-answer is silenced", (_, change) => {
    const health = (given: Silence) => clusterHealthOf(inputsOf(silencedCluster([loss("3")], [given], { 3: change })));
    expect(health({ ...LOSS_OF_3, mode: "accepted" })).toMatchObject({ state: "hosts-down", silenced: [] });
    expect(health(silence(NODE_3, "no-answer"))).toMatchObject({
      state: "good",
      hosts: 5,
      silenced: [{ lost: NODE_3 }],
    });
  });

  test("lets a known key cover every kind at its node, and never a neighbour's fault", () => {
    expect(sorted([loss("3", 0.6), mtu("3", 900)], [], { 3: KNOWN })).toEqual(["good", [], ["loss node-3"]]);
    expect(sorted([loss("3")], [], { 2: KNOWN })).toEqual(["bad", ["loss node-3"], []]);
  });

  test("counts only the good links as good, and names the reason and the end", () => {
    const nodes = silencedCluster([loss("3")], [{ ...LOSS_OF_3, untilMs: Date.UTC(2100, 0, 5, 17, 30) }]);
    expect(statusLineOf(clusterHealthOf(inputsOf(nodes)), NOW_MS)).toMatchObject({
      suspect: "6 of 10 links are good.",
      proof: "node-3 loses packets (silenced until 2100-01-05 17:30 UTC: cable ordered).",
      advice: "",
      look: "good",
    });
    expect(nodeStates(nodes, NOW_MS).slice(1, 3)).toEqual([
      { text: "good", tone: "good" },
      { text: "loses packets, silenced", tone: "silenced" },
    ]);
  });
});

describe("work and the node's own diagnosis with silences", () => {
  test.each<[string, PlacedFault, Silence, "good" | "bad"]>([
    ["silenced loss", loss("3"), LOSS_OF_3, "bad"],
    ["accepted loss", loss("3"), { ...LOSS_OF_3, mode: "accepted" }, "good"],
    ["accepted loss above its figure", loss("3", 0.4), { ...LOSS_OF_3, mode: "accepted" }, "bad"],
    ["an accepted outage", outage("3", 90_000), silence(NODE_3, "no-answer", { mode: "accepted" }), "bad"],
    ["an outage in accepted flapping", outage("3", 20_000), silence(NODE_3, "flapping", { mode: "accepted" }), "bad"],
  ])("agree on a node with %s", (_, fault, given, expected) => {
    const nodes = silencedCluster([fault], [given]);
    const [own, peers] = [nodes[2] as NodeView, nodes.toSpliced(2, 1)];
    const input = {
      own,
      peers,
      silences: nodes,
      isMember: () => true,
      labelsOf: () => ({}),
      hasJustResumed: false,
      nowMs: NOW_MS,
    };
    expect([
      diagnoseHost(input).state,
      classifyNodes(nodes, healthForWorkOf(inputsOf(nodes)))?.get("node-3")?.condition,
      nodesWithWarnings(nodes, NOW_MS).has("node-3") ? "bad" : "good",
    ]).toEqual([expected, expected, expected]);
  });
});

describe("silenceCommandOf", () => {
  const rack = { label: { type: "rack", name: "it's $(b)" }, nodes: [] } as const;
  test.each<[Omit<Parameters<typeof silenceCommandOf>[0], "kind">, string]>([
    [{ scope: "host", nodes: ["node-3"] }, "node-3"],
    [{ scope: "link", nodes: ["a", "b"] }, "a b"],
    [{ scope: "cluster", nodes: [] }, "--cluster"],
    [{ scope: "boundary", nodes: ["a"], sides: [rack, { nodes: [] }] }, "--meta 'rack=it'\\''s $(b)'"],
  ])("names the place of %j", (place, target) => {
    expect(silenceCommandOf({ kind: "slow", ...place })).toBe(
      `hypercore silence add ${target} --kind slow --for 1d --reason "…"`,
    );
  });
});
