import { withNetworkValues } from "../../../../src/beacon/quality/peer-measurements.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { LinkFault, SignedLinkReport } from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { nodeStates } from "../../../../src/cli/listings/node-state.js";
import { preferProbeReplies } from "../../../../src/sidecar/view/cluster-view.js";
import { linkReportAbout, linkedView } from "../../../harness/links.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { NOW_MS } from "../../../harness/records.js";

const SEEDS = [1, 2, 3, 4, 5];
const SINCE = { sinceMs: NOW_MS - 60_000 };

/** Returns five nodes that measure each other. `bad` names the faulty links, such as "1-3". */
function cluster(bad: readonly string[], fault: LinkFault, report: Partial<SignedLinkReport> = {}): NodeView[] {
  const isBad = (a: number, b: number) => bad.includes(`${String(Math.min(a, b))}-${String(Math.max(a, b))}`);
  const reports = (seed: number) =>
    SEEDS.filter((peer) => peer !== seed).map((peer) =>
      linkReportAbout(peer, { faults: isBad(seed, peer) ? [fault] : [], ...report }),
    );
  return withNetworkValues(
    SEEDS.map((seed) => linkedView(seed, reports(seed))),
    NOW_MS,
  );
}
const texts = (nodes: readonly NodeView[]) => nodeStates(nodes, NOW_MS).map(({ text }) => text);

describe("nodeStates", () => {
  test("blames the node that the bad links have in common and shows its peers as good", () => {
    const all = ["1-3", "2-3", "3-4", "3-5"];
    const lossy = cluster(all, { what: "loss", lossRatio: 0.1, ...SINCE });
    expect(texts(lossy)).toEqual(["good", "good", "loses packets 1 min", "good", "good"]);
    expect(texts(cluster(all, { what: "slow", rttUs: 90_000, usualUs: 500, ...SINCE }))[2]).toBe("slow 1 min");
    expect(texts(cluster(all, { what: "no-answer", ...SINCE }))[2]).toBe("no answer 1 min");
  });

  test("counts a single bad link at both ends and blames neither", () => {
    const nodes = cluster(["1-4"], { what: "loss", lossRatio: 0.1, ...SINCE });
    expect(texts(nodes)).toEqual(["1 bad link", "good", "good", "1 bad link", "good"]);
  });

  test("names only the stalled end of a link", () => {
    const stalled: LinkFault = { what: "host-stalled", rttUs: 4e6, ...SINCE };
    const nodes = cluster([], stalled).with(0, cluster(["1-4"], stalled)[0] as NodeView);
    expect(texts(nodes)).toEqual(["good", "good", "good", "stalls 1 min", "good"]);
  });

  test("says that a node's Nomad client is down, and not that its network is faulty", () => {
    const healthy = cluster([], { what: "no-answer", ...SINCE });
    const reports = [1, 3, 4, 5].map((peer) => linkReportAbout(peer));
    const nodes = healthy.with(1, linkedView(2, reports, { nomadDownSinceMs: SINCE.sinceMs }));
    expect(nodeStates(nodes, NOW_MS).slice(0, 2)).toEqual([
      { text: "good", tone: "good" },
      { text: "Nomad is down 1 min", tone: "degraded" },
    ]);
  });

  test("uses the whole cluster's verdict for a subset of the nodes", () => {
    const nodes = cluster(["1-3", "2-3", "3-4", "3-5"], { what: "slow", rttUs: 90_000, usualUs: 500, ...SINCE });
    const verdict = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
    expect(nodeStates(nodes.slice(2, 3), NOW_MS, verdict)).toEqual([{ text: "slow 1 min", tone: "bad" }]);
  });

  test("labels a fault that the operator marked as known and does not show it as bad", () => {
    const until = { knownUntilMs: NOW_MS + 3_600_000 };
    const nodes = cluster(["1-3", "2-3", "3-4", "3-5"], { what: "loss", lossRatio: 0.1, ...SINCE });
    const [first, second, third, ...others] = nodes as [NodeView, NodeView, NodeView, ...NodeView[]];
    const down = { ...second, ...until, alive: false, fault: { what: "node-down", ...SINCE } } as const;
    expect(nodeStates([first, down, { ...third, ...until }, ...others], NOW_MS).slice(0, 3)).toEqual([
      { text: "good", tone: "good" },
      { text: "down 1 min, known", tone: "silenced" },
      { text: "loses packets, known", tone: "silenced" },
    ]);
  });

  test("shows a sidecar as down in the first minute only if probes confirm Consul's failing check", () => {
    const seen = (silent: readonly string[], forMs: number) => {
      const nodes = cluster(silent, { what: "no-answer", ...SINCE });
      const fault = { what: "sidecar-down", sinceMs: NOW_MS - forMs } as const;
      const [, , ...others] = nodes as [NodeView, NodeView];
      const shown = [nodes[0] as NodeView, { ...(nodes[1] as NodeView), fault }, ...others];
      preferProbeReplies(shown, NOW_MS);
      return [
        clusterHealthOf({ nodes: shown, silent: [], nowMs: NOW_MS }).missed.map(({ node }) => node),
        texts(shown)[1],
      ];
    };
    expect(seen([], 13_000)).toEqual([[], "unhealthy 13 s"]);
    expect(seen(["2-4"], 13_000)).toEqual([["node-2"], "sidecar down 13 s"]);
    expect(seen([], 61_000)).toEqual([["node-2"], "sidecar down 1 min"]);
  });

  test.each([
    [[], {}, "unhealthy"],
    [[], { sinceMs: NOW_MS - 20_000 }, "unhealthy"],
    [[], { sinceMs: NOW_MS - 61_000 }, "sidecar-down"],
    [["2-4"], {}, "sidecar-down"],
  ])(
    "with the silent links %j and a server dead at %j, a failing check of unknown age is %s",
    (silent, since, what) => {
      const [first, second, ...others] = cluster(silent, { what: "no-answer", ...SINCE }) as [NodeView, NodeView];
      const server: NodeView = { ...first, alive: false, fault: { what: "node-down", failureTolerance: 0, ...since } };
      const client: NodeView = { ...second, fault: { what: "sidecar-down" } };
      preferProbeReplies([server, client, ...others], NOW_MS);
      expect(client.fault?.what).toBe(what);
    },
  );

  test('shows new nodes as "measuring" and a lone node as "not measured"', () => {
    expect(texts(cluster([], { what: "slow", ...SINCE }, { sent: 5 }))).toEqual(SEEDS.map(() => "measuring"));
    expect(texts([fullView()])).toEqual(["not measured"]);
  });

  test("gives Consul's health status and the trust state precedence over measurements", () => {
    const fault = { what: "sidecar-down", ...SINCE } as const;
    expect(
      nodeStates(
        [
          fullView({ view: { fault } }),
          fullView({ view: { fault: { ...fault, what: "unhealthy" } } }),
          fullView({ view: { fault: { ...fault, what: "unhealthy", isMaintenance: true } } }),
          bareView("node-9"),
          bareView("node-8", { trust: "pin-conflict", fault }),
        ],
        NOW_MS,
      ),
    ).toEqual([
      { text: "sidecar down 1 min", tone: "bad" },
      { text: "unhealthy 1 min", tone: "wait" },
      { text: "maintenance", tone: "wait" },
      { text: "no-sidecar", tone: "neutral" },
      { text: "pin-conflict, sidecar down 1 min", tone: "bad" },
    ]);
  });
});
