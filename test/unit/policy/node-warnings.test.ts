/**
 * Tests that workloads avoid nodes that the status line warns about, and that the reason uses the status line's words.
 */
import { withNetworkValues } from "../../../src/beacon/quality/peer-measurements.js";
import { clusterHealthOf } from "../../../src/beacon/diagnosis/verdict.js";
import type { LinkFault } from "../../../src/beacon/records/record.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { statusLineOf } from "../../../src/cli/faults/status-line.js";
import { decide, type DecideInput, NONE_WARNED } from "../../../src/policy/decide.js";
import { route } from "../../../src/policy/route.js";
import { nodesWithWarnings } from "../../../src/policy/node-warnings.js";
import { evaluator } from "../../harness/candidates.js";
import { linkReportAbout, linkedView } from "../../harness/links.js";
import { STARVED } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

const NODE_NUMBERS = [1, 2, 3, 4, 5];
const SINCE_MS = NOW_MS - 120_000;

function faultOf(what: LinkFault["what"], endedBeforeMs: number | undefined): LinkFault {
  const ended = endedBeforeMs === undefined ? {} : { untilMs: NOW_MS - endedBeforeMs };
  return { what, sinceMs: SINCE_MS, lossRatio: 0.25, ...ended };
}

/**
 * Builds five nodes that measure each other. All links of node `bad` have the fault, although it self-reports good
 * values. `endedBefore` gives the milliseconds since the fault ended on the link to a peer.
 */
function cluster(
  bad?: number,
  what: LinkFault["what"] = "loss",
  endedBefore: (peer: number) => number | undefined = () => undefined,
): NodeView[] {
  const views = NODE_NUMBERS.map((own) =>
    linkedView(
      own,
      NODE_NUMBERS.filter((peer) => peer !== own).map((peer) =>
        own === bad || peer === bad
          ? linkReportAbout(peer, { received: 48, faults: [faultOf(what, endedBefore(own === bad ? peer : own))] })
          : linkReportAbout(peer, { faults: [] }),
      ),
    ),
  );
  return withNetworkValues(views, NOW_MS);
}
const first = async (nodes: NodeView[], more: Partial<DecideInput> = {}) => {
  const decision = await decide({ nodes, policies: { spawn: evaluator() }, nowMs: NOW_MS, ...more });
  return { decision, order: decision.all().map(({ candidate }) => candidate.node) };
};

describe("nodesWithWarnings", () => {
  test.each<LinkFault["what"]>(["loss", "slow", "no-answer"])(
    "describes a node with the fault %s in the words of the status line",
    (what) => {
      const nodes = cluster(3, what);
      const { suspect } = statusLineOf(clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }), NOW_MS);
      const [[node = "", reason = ""] = []] = nodesWithWarnings(nodes, NOW_MS);
      expect(`${node} ${reason}`).toContain(suspect.slice(0, -1));
      expect(reason).toContain(new Date(SINCE_MS).toISOString().slice(11, 19));
    },
  );
});

describe("decide and route with a faulty node", () => {
  test("decide leaves out a node with a warning, and records the reason", async () => {
    const { decision, order } = await first(cluster(3));
    expect(order.toSorted()).toEqual(["node-1", "node-2", "node-4", "node-5"]);
    expect(decision.request.leftOut).toMatchObject([
      { node: "node-3", reason: expect.stringMatching(/^loses packets/) },
    ]);
    expect((await first(cluster())).order).toHaveLength(5);
  });

  test("decide avoids the node for two minutes after its fault pauses on some or all links", async () => {
    for (const endedBefore of [(peer: number) => (peer > 2 ? 40_000 : undefined), () => 119_000])
      expect((await first(cluster(3, "loss", endedBefore))).order).toHaveLength(4);
    expect((await first(cluster(3, "loss", () => 120_000))).order).toHaveLength(5);
  });

  test("decide uses the node if no other can run the workload", async () => {
    const nodes = cluster(3);
    const tried = await first(nodes, { mayTake: (node) => node === "node-3" });
    expect(tried.order).toContain("node-3");
    const only = await first(nodes, { among: new Set(["node-3"]) });
    expect(only.order).toEqual(["node-3"]);
    const near = evaluator({ rules: { links: [{ node: "node-3", max_latency_ms: 1 }] } });
    expect((await first(nodes, { policies: { spawn: near } })).order).toContain("node-3");
  });

  test.each<LinkFault["what"]>(["loss", "slow"])(
    "route leaves out a node with the fault %s, unless it has the only instance",
    async (what) => {
      const routed = async (...hosts: string[]): Promise<string[]> => {
        const instances = hosts.map((node) => ({ node, id: "web", address: "192.0.2.1", port: 80 }));
        const found = await route(instances, {
          nodes: cluster(3, what),
          policies: { spawn: evaluator() },
          nowMs: NOW_MS,
        });
        return found.instances.map(({ node }) => node);
      };
      expect(await routed("node-3", "node-1")).toEqual(["node-1"]);
      expect(await routed("node-3")).toEqual(["node-3"]);
    },
  );

  describe("beside a node that is short of CPU", () => {
    function inputWith(...starved: string[]) {
      const nodes = cluster(3).map((view) => {
        const { state } = view;
        if (state === undefined || !starved.includes(view.name)) return view;
        return { ...view, state: { ...state, record: { ...state.record, ...STARVED } } };
      });
      return { nodes, policies: { spawn: evaluator() }, nowMs: NOW_MS };
    }

    test.each([
      { hosts: ["node-1", "node-2", "node-3"], chosen: ["node-1"], routed: ["node-1", "node-2"] },
      { hosts: ["node-2", "node-3"], chosen: ["node-2"], routed: ["node-2"] },
      { hosts: ["node-3"], chosen: ["node-3"], routed: ["node-3"] },
    ])("sound comes before starved, and starved before faulty, among $hosts", async ({ hosts, chosen, routed }) => {
      const input = inputWith("node-2");
      const decision = await decide({ ...input, among: new Set(hosts) });
      expect(decision.usable().map(({ node }) => node)).toEqual(chosen);
      const instances = hosts.map((node) => ({ node, id: "web", address: "192.0.2.1", port: 80 }));
      expect((await route(instances, input)).instances.map(({ node }) => node)).toEqual(routed);
    });

    test("decide leaves out only the faulty node if no sound one may be taken", async () => {
      const mayTake = (node: string) => node === "node-3" || node === "node-5";
      const decision = await decide({ ...inputWith("node-5"), mayTake });
      expect(decision.request.leftOut?.map(({ node }) => node)).toEqual(["node-3"]);
    });

    test("a node that is both counts as faulty", async () => {
      const decision = await decide({ ...inputWith("node-2", "node-3"), among: new Set(["node-2", "node-3"]) });
      expect(decision.usable().map(({ node }) => node)).toEqual(["node-2"]);
    });
  });

  test("a policy judges the node by its links, not by its self-reported values", async () => {
    const strict = evaluator({ rules: { max_packet_loss: 0.5 } });
    const { decision } = await first(cluster(3), { policies: { spawn: strict }, warned: NONE_WARNED });
    const facts = new Map(decision.table.candidates.map((candidate) => [candidate.node, candidate]));
    expect(facts.get("node-3")).toMatchObject({ lossPpm: 250_000, latencyUs: 10_000 });
    expect(facts.get("node-1")?.lossPpm).toBe(0);
    expect(decision.count("excluded")).toBe(1);
  });
});
