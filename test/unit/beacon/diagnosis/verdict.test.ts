/** Tests the assessment of the cluster's health and the status line that describes it. */
import type { Finding } from "../../../../src/beacon/diagnosis/findings.js";
import type { LinkView } from "../../../../src/beacon/quality/links.js";
import { type ClusterHealthInputs, clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { LinkFault } from "../../../../src/beacon/records/record.js";
import type { NodeView, DependencyOutage } from "../../../../src/beacon/trust/node-view.js";
import { verdictJson } from "../../../../src/cli/faults/verdict-json.js";
import { displayedStatusLineOf, statusHeaderLines, statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { verifiedState } from "../../../harness/records.js";

const NOW_MS = Date.UTC(2026, 0, 2, 3, 12, 40);
const at = (time: string, day = 2): number => Date.parse(`2026-01-0${String(day)}T${time}Z`);
const SINCE_MS = NOW_MS - 60_000;
const key = (name: string) => ({ name, publicKey: name });
const host = (name: string, more: Partial<NodeView> = {}): NodeView =>
  ({
    name,
    id: name,
    address: "",
    datacenter: "dc1",
    trust: "pinned",
    alive: true,
    beacon: { record: { issuedAtMs: 0 } },
    ...more,
  }) as NodeView;
const running = (...jobs: string[]): Partial<NodeView> =>
  ({
    state: { record: { workloads: jobs.map((job) => ({ job, status: "running" })) } },
  }) as unknown as Partial<NodeView>;
const slow = { what: "slow", rttUs: 41_000, usualUs: 500 } as const;

interface Cluster {
  hosts?: number;
  /** Maps a link such as "1-3" to the fault that both of its ends sign. */
  faults?: Record<string, Partial<LinkFault>>;
  sent?: (pair: string) => number;
  /** Maps a node's number to overrides for its view. */
  nodes?: Record<number, Partial<NodeView>>;
  silent?: DependencyOutage[];
}

/** Builds a cluster in which every node has a link to every other node. */
function cluster({
  hosts = 5,
  faults = {},
  sent = () => 300,
  nodes = {},
  silent = [],
}: Cluster = {}): ClusterHealthInputs {
  const numbers = Array.from({ length: hosts }, (_, i) => i + 1);
  const links = numbers.flatMap((a) =>
    numbers.slice(a).map((b) => {
      const pair = `${String(a)}-${String(b)}`;
      const fault = faults[pair];
      const report = {
        sent: sent(pair),
        received: sent(pair),
        scanned: { paths: 32, packetBytes: 1_500, tcp: true },
        startMs: NOW_MS - 10_000,
        endMs: NOW_MS,
        faults: fault === undefined ? [] : [{ sinceMs: SINCE_MS, ...fault }],
      };
      return {
        a: key(`node-${String(a)}`),
        b: key(`node-${String(b)}`),
        state: "agreed",
        probedBy: "both",
        lossRatio: 0,
        rtt: { p50Us: 500, p95Us: 900 },
        fromA: { report, ageMs: 0 },
        fromB: { report, ageMs: 0 },
      } as unknown as LinkView;
    }),
  );
  // Past faults are read from the states.
  const hasPast = Object.values(faults).some(({ untilMs }) => untilMs !== undefined);
  const stateOf = (node: string) => {
    const own = links.flatMap(({ a, b, fromA }) =>
      [a.name, b.name].includes(node) ? [{ ...fromA?.report, peer: (a.name === node ? b : a).name }] : [],
    );
    return { state: { record: { node, issuedAtMs: NOW_MS, links: own } } } as unknown as Partial<NodeView>;
  };
  const views = numbers.map((i) => host(`node-${i}`, { ...(hasPast && stateOf(`node-${i}`)), ...nodes[i] }));
  return { nodes: views, links, silent, nowMs: NOW_MS };
}
const lineFor = (of: Cluster | ClusterHealthInputs) => {
  const inputs = "nowMs" in of ? of : cluster(of);
  return statusLineOf(clusterHealthOf(inputs), inputs.nowMs);
};
const all = (fault: Partial<LinkFault>, ...pairs: string[]) => Object.fromEntries(pairs.map((pair) => [pair, fault]));
const noLeader = (time: string): DependencyOutage => ({
  source: "consul-servers",
  reason: "no-leader",
  sinceMs: at(time),
  forMs: NOW_MS - at(time),
});
const down = (time: string, ...jobs: string[]): Partial<NodeView> => ({
  alive: false,
  fault: { what: "node-down", sinceMs: at(time) },
  ...running(...jobs),
});
const lost = (time: string): Partial<NodeView> =>
  ({ alive: undefined, fault: { what: "no-answer", sinceMs: at(time) } }) as unknown as Partial<NodeView>;

describe("clusterHealthOf", () => {
  test.each([
    ["one host of five", 5, ["1-3", "2-3", "3-4", "3-5"], ["node-3"]],
    ["one host of three", 3, ["1-2", "2-3"], ["node-2"]],
    ["two hosts of five", 5, ["1-2", "1-3", "1-4", "1-5", "2-3", "2-4", "2-5"], ["node-1", "node-2"]],
    ["one link", 5, ["1-4"], []],
    ["two links without a common host", 5, ["1-4", "2-3"], []],
    ["everything: it is the network between them", 4, ["1-2", "1-3", "1-4", "2-3", "2-4", "3-4"], []],
    ["half of a host's links: it may be their other ends", 5, ["1-2", "1-3"], []],
  ])("names the right suspects if the slow links are those of %s", (_name, hosts, bad, expected) => {
    const inputs = cluster({ hosts, faults: all(slow, ...bad) });
    expect(clusterHealthOf(inputs).suspects.map(({ node }) => node)).toEqual(expected);
  });

  test.each(["loss", "no-answer"] as const)(
    "dates a node's %s from its own start, not from an earlier delay of one link",
    (what) => {
      const faults = {
        ...all({ what, lossRatio: 0.15, sinceMs: at("03:00:00") }, "1-4", "2-4", "3-4"),
        "4-5": { ...slow, sinceMs: at("02:41:07") },
      };
      expect(clusterHealthOf(cluster({ faults })).suspects).toMatchObject([
        { node: "node-4", sinceMs: at("03:00:00") },
      ]);
    },
  );

  const withRecord = (record: object) => ({ state: { record } }) as unknown as Partial<NodeView>;

  test("counts a peer with release 0.1 as a witness of a dead node only if it got no reply at all", () => {
    const probing = (received: number) => withRecord({ links: [{ peer: "node-3", sent: 300, received }] });
    const nodes = { 1: probing(0), 2: probing(120), 3: down("03:00:00") };
    expect(clusterHealthOf(cluster({ nodes })).missed).toMatchObject([{ node: "node-3", witnesses: 1, observers: 2 }]);
  });

  test("lists the running and pending workloads of a dead node, but not its finished ones", () => {
    const workloads = ["running", "pending", "complete"].map((status) => ({ job: `${status}-job`, status }));
    const nodes = { 3: { alive: false, ...withRecord({ workloads }) } };
    expect(clusterHealthOf(cluster({ nodes })).missed).toMatchObject([
      { node: "node-3", what: "node-down", workloads: ["running-job", "pending-job"] },
    ]);
  });

  test.each<[string, Partial<NodeView>, string]>([
    ["has signed a state since the outage began", withRecord({ issuedAtMs: NOW_MS - 30_000 }), "probe-port"],
    ["has just started", withRecord({ issuedAtMs: NOW_MS - 5_000 }), "no-answer"],
    ["has no state", {}, "no-answer"],
  ])("blames the probe port of a node that accepts TCP only if its sidecar runs: it %s", (_name, view, kind) => {
    const faults = { "1-2": { what: "no-answer", tcpPasses: true } } as const;
    expect(clusterHealthOf(cluster({ faults, nodes: { 1: view, 2: view } })).bad).toMatchObject([{ kind }]);
  });

  test.each([
    ["all its links get replies", {}, "consul-port"],
    ["one of its links is dead", { "3-5": { what: "no-answer" } } as const, "no-answer"],
  ])(
    "blames the gossip port of a node that drops TCP and is down in Consul only if it replies: %s",
    (_name, more, kind) => {
      const faults = { ...all({ what: "tcp" }, "1-3", "2-3", "3-4", "3-5"), ...more };
      const { findings } = clusterHealthOf(cluster({ faults, nodes: { 3: down("03:12:00") } }));
      expect(findings).toMatchObject([{ kind, nodes: ["node-3"] }]);
    },
  );
});

const wasSlow = { ...slow, sinceMs: at("06:32:20", 1), untilMs: at("06:46:20", 1) };

describe("statusLineOf", () => {
  test.each<[state: string, of: Cluster, suspect: string, proof: string, advice: string]>([
    [
      "all good",
      { faults: all(wasSlow, "1-3", "2-3", "3-4", "3-5") },
      "All 10 links are good.",
      "5 nodes reach each other as usual. The last network fault ended yesterday at 06:46:20 UTC: node-3 was slow for 14 min.",
      "Loss and latency between these nodes are normal.",
    ],
    [
      "measuring",
      { sent: (pair) => (pair.includes("5") ? 10 : 300) },
      "Still measuring: 6 of 10 links have results.",
      "All 6 are good. The others need 20 probes each: about 10 s more.",
      "Nothing to do yet.",
    ],
    [
      "one bad link",
      { faults: { "1-4": { what: "loss", lossRatio: 0.12, sinceMs: at("02:53:31") } } },
      "node-1 ↔ node-4 loses packets.",
      "12 % loss since 02:53:31 UTC. The other 9 links are good, including both nodes' other links.",
      "Check the path between them: cables, switches, routes.",
    ],
    [
      "two bad links of one host",
      { faults: { "1-3": { ...slow, rttUs: 42_000 }, "3-4": slow } },
      "node-1 ↔ node-3 and node-3 ↔ node-4 are slow.",
      "2 of 10 links are bad, all with node-3 at one end. Worst now: node-1 ↔ node-3, 42 ms (usually 0.5 ms) since 03:11:40 UTC.",
      "Check the path of node-1 ↔ node-3 and node-3 ↔ node-4: cables, switches, routes.",
    ],
    [
      "one bad host",
      {
        faults: { ...all(slow, "1-3", "3-4", "3-5"), "2-3": { ...slow, rttUs: 42_000, sinceMs: at("02:41:07") } },
        nodes: { 3: running("web", "cron") },
      },
      "node-3 is slow.",
      "4 of 10 links are bad, all with node-3 at one end. Worst now: node-2 ↔ node-3, 42 ms (usually 0.5 ms). It showed on node-2 ↔ node-3 at 02:41:07 UTC, and on more links at 03:11:40 UTC.",
      "Check node-3 first. 2 workloads run there: web, cron.",
    ],
    [
      "two dead hosts",
      { nodes: { 2: down("03:04:20", "a", "b", "c"), 3: down("03:06:02", "d", "e") } },
      "node-2 and node-3 are down.",
      "Consul says so, since 03:04:20 and 03:06:02 UTC. The other 3 links are good.",
      "Start node-2 and node-3. If they are up, check the network there. " +
        "If one is gone for good, run `hypercore cluster retire NODE`. 5 workloads ran there.",
    ],
    [
      "the same, and Consul is silent",
      {
        nodes: { 2: { ...lost("03:04:20"), ...running("web") }, 3: lost("03:06:02") },
        silent: [noLeader("03:06:10")],
      },
      "Two nodes and Consul do not answer.",
      "node-2 since 03:04:20 UTC, node-3 since 03:06:02 UTC. Consul has had no leader since 03:06:10 UTC, so it cannot confirm that the nodes are down. This sidecar still reaches both other nodes. The other 3 links are good.",
      "Check these nodes first, then Consul's servers. 1 workload ran there: web.",
    ],
    [
      "only Consul is silent",
      { silent: [noLeader("03:12:13")] },
      "Consul has no leader.",
      "Since 03:12:13 UTC. This sidecar still reaches all 4 other nodes. Other nodes' values are up to 27 s old. All 10 links are good.",
      "Check Consul's servers, their free disk space, and the connection to them (TCP 8300 by default).",
    ],
    [
      "over",
      { faults: all({ ...slow, sinceMs: at("02:41:07"), untilMs: at("03:12:02") }, "1-3", "2-3", "3-4", "3-5") },
      "node-3 is good again.",
      "It was slow for 30 min, 02:41:07 to 03:12:02 UTC.",
      "Nothing to do now.",
    ],
  ])("gives the status line, evidence and advice for: %s", (_state, of, suspect, proof, advice) => {
    expect(lineFor(of)).toMatchObject({ suspect, proof, advice });
  });

  test.each([
    ["other", ""],
    ["drain", "Nothing to do now."],
  ] as const)("after a fault, advises beside an ineligible client with the cause %s: %j", (cause, advice) => {
    const ended = cluster({ faults: all({ ...slow, sinceMs: at("02:41:07"), untilMs: at("03:12:02") }, "1-3", "2-3") });
    const ineligibleClients = [{ cause, count: 1, first: ["node-6"], clientId: "5f0c11aa" }];
    expect(statusLineOf({ ...clusterHealthOf(ended), ineligibleClients }, NOW_MS)).toMatchObject({
      look: "over",
      advice,
    });
  });

  test("quotes the suspect's own worst link even if another link is worse", () => {
    const faults = { ...all(slow, "1-3", "2-3", "3-4", "3-5"), "1-4": { what: "loss", lossRatio: 0.5 } as const };
    expect(lineFor({ faults })).toMatchObject({
      suspect: "node-3 is slow. node-1 ↔ node-4 loses packets.",
      proof: expect.stringMatching(/^node-1 ↔ node-3: 41 ms .* node-1 ↔ node-4: 50 % loss/) as string,
    });
  });

  test("names more than two suspects by their zone if they share one", () => {
    const zone = (name?: string) => ({ state: { record: { zone: name } } }) as unknown as Partial<NodeView>;
    const faultyCluster = (...zones: (string | undefined)[]): Cluster => ({
      hosts: 8,
      faults: Object.fromEntries(
        [6, 7, 8].flatMap((end) =>
          [1, 2, 3, 4, 5, 6, 7].slice(0, end - 1).map((other) => [`${String(other)}-${String(end)}`, slow]),
        ),
      ),
      nodes: Object.fromEntries(zones.map((name, i) => [6 + i, zone(name)])),
    });
    expect(lineFor(faultyCluster("eu-1", "eu-1", "eu-1")).suspect).toBe("3 nodes in eu-1 are slow.");
    expect(lineFor(faultyCluster("eu-1", "eu-2", "eu-1")).suspect).toBe("3 nodes are slow.");
    expect(lineFor(faultyCluster()).suspect).toBe("3 nodes are slow.");
  });

  test("says that it is still measuring in a new cluster and after a node joins", () => {
    expect(lineFor({ ...cluster(), links: [] })).toMatchObject({
      suspect: "Still measuring: 0 of 10 links have results.",
      proof: "Each link needs 20 probes.",
      look: "wait",
    });
    const four = cluster({ hosts: 4 });
    for (const trust of ["pinned", "unverified"] as const) {
      const { beacon: _, ...node } = host("node-5", { trust });
      expect(lineFor({ ...four, nodes: [...four.nodes, node] })).toMatchObject({
        suspect: "Still measuring: 6 of 10 links have results.",
        proof: "All 6 are good. node-5 has no measured link yet. The others need 20 probes each.",
      });
    }
    expect(lineFor({ hosts: 1 })).toMatchObject({ suspect: "No link is measured yet.", look: "wait" });
  });

  test("says that a sidecar is starting while it lists no node", () => {
    expect(lineFor({ ...cluster(), nodes: [], links: [] })).toMatchObject({
      suspect: "The sidecar is still starting.",
      look: "wait",
    });
  });

  test.each([
    [4, 6, 4],
    [6, 15, 11],
  ])("counts all links of %i nodes while a restarted sidecar has only one of its own", (hosts, all, measured) => {
    const { nodes, links = [], ...rest } = cluster({ hosts });
    const state = verifiedState({ node: "node-1", links: [] });
    const inputs = {
      ...rest,
      nodes: nodes.map((node) => (node.name === "node-1" ? { ...node, state } : node)),
      links: links.filter(({ a, b }) => a.name !== "node-1" || b.name === "node-2"),
    };
    expect(lineFor(inputs).suspect).toBe(`Still measuring: ${measured} of ${all} links have results.`);
  });

  test("stays good while a large cluster resamples its links, but waits for a new node", () => {
    const sumOf = (pair: string) => pair.split("-").reduce((sum, number) => sum + Number(number), 0);
    expect(lineFor({ hosts: 20, sent: (pair) => (sumOf(pair) % 5 === 0 ? 5 : 300) }).look).toBe("good");
    expect(lineFor({ hosts: 20, sent: (pair) => (pair.endsWith("-20") ? 5 : 300) }).suspect).toBe(
      "Still measuring: 171 of 190 links have results.",
    );
  });

  test("counts nodes that left, are in maintenance, remote or without a sidecar, and stays good", () => {
    const others = [
      host("left", { trust: "no-sidecar", alive: false, fault: { what: "removed" } }),
      host("bare", { trust: "no-sidecar", alive: false }),
      host("far.dc2", { trust: "federated" }),
      host("guest", { trust: "unlisted" }),
    ];
    const inputs = cluster({
      faults: all(slow, "1-2", "2-3", "2-4", "2-5"),
      nodes: { 2: { alive: false, fault: { what: "node-down", isMaintenance: true } } },
    });
    expect(lineFor({ ...inputs, nodes: [...inputs.nodes, ...others] })).toMatchObject({
      suspect: "All 6 links are good.",
      proof:
        "4 nodes reach each other as usual. Not counted: 1 node left the cluster, 1 node in maintenance, 1 node without a sidecar, 1 node in other clusters, 1 node not trusted.",
      look: "good",
    });
  });

  test.each<[string, Partial<NodeView>, string, "bad" | "wait"]>([
    ["whose record is over, and that is down", { ...down("03:00:00"), trust: "expired" }, "node-2 is down.", "bad"],
    ["that Consul removed as dead", { ...down("03:00:00"), trust: "no-sidecar" }, "node-2 is down.", "bad"],
    ["without its sidecar", { fault: { what: "sidecar-down" } }, "The sidecar on node-2 is down.", "bad"],
    ["without its agent", { fault: { what: "agent-down" } }, "The Consul agent on node-2 is down.", "bad"],
    ["with another key", { trust: "pin-conflict" }, "node-2 is not trusted.", "bad"],
  ])("is never good with a node %s", (_, node, suspect, look) => {
    expect(lineFor({ nodes: { 2: node } })).toMatchObject({ suspect, look });
  });

  test("stays good if only this reader's probes get no reply from a node", () => {
    expect(lineFor({ nodes: { 2: { fault: { what: "no-answer", sinceMs: SINCE_MS } } } }).look).toBe("good");
  });

  test("advises checking the local node if its sidecar reaches no other node", () => {
    const nodes = { 2: lost("03:12:00"), 3: lost("03:12:00"), 4: lost("03:12:01") };
    expect(lineFor({ hosts: 4, nodes, silent: [noLeader("03:12:02")] })).toMatchObject({
      suspect: "Three nodes and Consul do not answer.",
      advice: "No other node answers: check node-1's own network first.",
    });
  });

  test("reports no Consul outage if the agent only refuses to describe itself", () => {
    const refused: DependencyOutage = { source: "consul-agent", reason: "refused", sinceMs: SINCE_MS, forMs: 60_000 };
    expect(lineFor({ silent: [refused] }).look).toBe("good");
    expect(lineFor({ silent: [noLeader("03:00:00"), refused] }).suspect).toBe("Consul has no leader.");
  });

  test("mentions an acknowledged fault but stays good until its date", () => {
    const faultyCluster = (untilMs: number): Cluster => ({
      faults: all(slow, "1-3", "2-3", "3-4", "3-5"),
      nodes: { 3: { knownUntilMs: untilMs }, 4: { ...down("03:00:00"), knownUntilMs: untilMs } },
    });
    expect(lineFor(faultyCluster(at("00:00:00", 5)))).toMatchObject({
      suspect: "3 of 6 links are good.",
      proof: expect.stringContaining(
        "node-3 is slow (known until 2026-01-05). node-4 is down (known until 2026-01-05).",
      ) as string,
      look: "good",
    });
    expect(lineFor(faultyCluster(NOW_MS - 1)).suspect).toBe("node-4 is down. node-3 is slow.");
  });
});

const signed = (record: object) => ({ state: { key: { hex: "" }, record } }) as unknown as Partial<NodeView>;
const linksOf = (node: number, hosts = 5): string[] =>
  Array.from({ length: hosts }, (_, i) => i + 1).flatMap((peer) =>
    peer === node ? [] : `${Math.min(node, peer)}-${Math.max(node, peer)}`,
  );
const mtu = (packetBytes: number) => ({ what: "large-packets", packetBytes }) as const;
const lossy = { what: "loss", lossRatio: 0.12 } as const;

describe("statusLineOf: a zone that fails", () => {
  const inZone = (zone: string) => signed({ zone, issuedAtMs: NOW_MS });
  const failedZone = (zone: string) => ({
    1: inZone("eu-1a"),
    3: { ...down("03:12:00"), ...inZone(zone) },
    4: { ...down("03:12:02"), ...inZone(zone) },
    5: { ...down("03:12:30"), trust: "no-sidecar" as const, presumedZone: zone },
  });

  test.each([
    ["eu-1b", "Zone eu-1b"],
    ["zone-b", "zone-b"],
  ])("names the zone %s once, with its host that has no sidecar", (zone, subject) => {
    expect(lineFor({ nodes: failedZone(zone) })).toMatchObject({
      suspect: `${subject} is down or cut off.`,
      proof: expect.stringMatching(/^node-3, node-4 and node-5 do not answer\./),
      advice: `Check the power and the uplinks of ${subject.toLowerCase()}, or your provider's status page.`,
    });
  });

  test.each([
    [0, "node-3 and node-4 are cut off from here."],
    [30, "Zone b is down or cut off."],
  ])("goes by the handshakes of its database host, which loses %i of 30", (lostHandshakes, suspect) => {
    const fault = lostHandshakes > 0 ? { sinceMs: SINCE_MS, lossRatio: 1 } : undefined;
    const handshakes = [{ node: "node-5", nodeId: "node-5", service: "db", sent: 30, lost: lostHandshakes, fault }];
    const measurer = signed({ zone: "a", issuedAtMs: NOW_MS, handshakes });
    const database = { trust: "no-sidecar", alive: undefined, presumedZone: "b" } as unknown as NodeView;
    expect(lineFor({ nodes: { ...failedZone("b"), 1: measurer, 2: measurer, 5: database } }).suspect).toBe(suspect);
  });

  test("names a dead node of another zone after it", () => {
    const nodes = { ...failedZone("b"), 2: { ...down("02:00:00"), ...inZone("c") } };
    expect(lineFor({ nodes }).suspect).toBe("Zone b is down or cut off. node-2 is down.");
  });

  test.each<[string, Cluster["nodes"]]>([
    ["one of its sidecars is up", { 2: inZone("b") }],
    [
      "one of its nodes has lost only its agent",
      { 5: { alive: false, fault: { what: "agent-down" }, ...inZone("b") } },
    ],
    ["it is the only zone", { 1: {} }],
  ])("does not name the zone if %s", (_, nodes) => {
    expect(clusterHealthOf(cluster({ nodes: { ...failedZone("b"), ...nodes } })).lostZones).toBeUndefined();
  });
});

describe("statusLineOf: two nodes with the same fault", () => {
  const adviceOn = (...findings: Partial<Finding>[]) => {
    const faults = findings.map((given) => ({
      node: given.nodes?.[0] ?? "",
      finding: { kind: "host-stalled", scope: "host", level: "degraded", links: 1, ...given } as Finding,
    }));
    return statusLineOf({ ...clusterHealthOf(cluster()), faults }, NOW_MS).advice;
  };

  test.each([
    ["host", ["node-4"]],
    ["link", ["node-4", "node-1"]],
  ] as const)("gives one sentence of advice on two stalls, the second of which shows on a %s", (scope, nodes) => {
    const stalled = (node: string) => ({ nodes: [node], hint: { type: "stalled", node } as const });
    expect(adviceOn(stalled("node-2"), { ...stalled("node-4"), scope, nodes })).toMatch(
      /^A stall is not a network problem: check the CPU load and CPU quotas of node-2 and node-4, [^.]*\.$/,
    );
  });

  test("does not repeat the advice on a known cause", () => {
    const fault = { kind: "loss", hint: { type: "target-host", service: "orders" } } as const;
    const first = { ...fault, nodes: ["db-1"] };
    expect(adviceOn(first, { ...fault, nodes: ["db-2"] })).toBe(`${adviceOn(first)} The same applies to db-2.`);
  });
});

describe("statusLineOf: a node with one faulty link", () => {
  test("names the node at that link's end, without saying all", () => {
    const health = clusterHealthOf(cluster({ faults: all(slow, "1-3", "2-3", "3-4", "3-5") }));
    const { proof } = statusLineOf({ ...health, bad: health.bad.slice(0, 1) }, NOW_MS);
    expect(proof).toMatch(/^1 of 10 links is bad, with node-3 at one end\./);
  });
});

describe("statusLineOf: nodes that vanish", () => {
  test("calls nodes that vanish together cut off, and a node that died earlier down", () => {
    const nodes = { 2: down("02:00:00"), 4: down("03:12:00"), 5: down("03:12:04") };
    const { suspect, advice } = lineFor({ nodes });
    expect(suspect).toBe("node-2 is down. node-4 and node-5 are cut off from here.");
    expect(advice).toMatch(/^Start node-2\. .* Check the network path to node-4 and node-5/);
  });

  test.each([
    [5_000, "node-4 and node-5 are cut off from here."],
    [60_000, "node-4 and node-5 are down."],
  ])("without a sidecar, goes by the outages that the peers signed, here %i ms apart", (apartMs, suspect) => {
    const otherFaults = [0, 1].map((i) => ({
      peer: `node-${4 + i}`,
      fault: { what: "no-answer", sinceMs: SINCE_MS - i * apartMs },
    }));
    const gone = { alive: false, fault: { what: "node-down" } } as const;
    expect(lineFor({ nodes: { 1: signed({ issuedAtMs: NOW_MS, otherFaults }), 4: gone, 5: gone } }).suspect).toBe(
      suspect,
    );
  });

  test("blames the network of the only node that is left, even before it has signed all outages", () => {
    const otherFaults = [{ peer: "node-4", fault: { what: "no-answer", sinceMs: SINCE_MS } }];
    const gone = { alive: false, fault: { what: "node-down" } } as const;
    const nodes = { 1: signed({ issuedAtMs: NOW_MS, otherFaults }), 2: gone, 3: gone, 4: gone, 5: gone };
    expect(verdictJson(clusterHealthOf(cluster({ nodes })), NOW_MS)).toMatchObject({
      state: "hosts-down",
      suspect: "4 nodes are cut off from here.",
      advice: "No other node answers: check node-1's own network first.",
    });
  });

  test("calls it a partition on the side without Consul's servers too", () => {
    const nodes = { 1: lost("03:12:00"), 2: lost("03:12:00"), 3: lost("03:12:01") };
    expect(lineFor({ nodes, silent: [noLeader("03:12:02")] })).toMatchObject({
      proof: expect.stringMatching(
        /^The nodes disappeared together at 03:12:00 UTC, which suggests a network partition\./,
      ),
      advice: expect.stringMatching(/^Check the network path to the 3 nodes/),
    });
  });

  test("does not call sidecars that stop together a partition", () => {
    const stopped = { fault: { what: "sidecar-down", sinceMs: SINCE_MS } } as const;
    expect(lineFor({ nodes: { 2: stopped, 3: stopped } }).suspect).toBe("The sidecars on node-2 and node-3 are down.");
  });

  test.each<[string, Cluster]>([
    ["is down", { nodes: { 3: down("03:12:30") } }],
    ["has lost its agent", { nodes: { 3: { fault: { what: "agent-down" } } } }],
    ["does not answer", { faults: all({ what: "no-answer" }, ...linksOf(3)) }],
  ])("keeps saying that a node flaps while it %s, until its peers end that fault", (_, of) => {
    const peer = (fault: object) =>
      signed({
        issuedAtMs: NOW_MS,
        otherFaults: [{ peer: "node-3", fault: { what: "flapping", sinceMs: SINCE_MS, ...fault } }],
      });
    const suspectWith = (one: object, other: object) =>
      lineFor({ ...of, nodes: { 1: peer(one), 2: peer(other), ...of.nodes } }).suspect;
    expect(suspectWith({}, {})).toBe("node-3 is flapping.");
    expect(suspectWith({}, { untilMs: NOW_MS })).toBe(lineFor(of).suspect);
  });
});

describe("statusLineOf: a node that cannot read its peers", () => {
  const cutFromConsul = (pairs: string[]): Cluster => ({
    faults: all(mtu(1_380), ...pairs),
    nodes: { 4: signed({ issuedAtMs: NOW_MS }) },
    silent: [{ source: "consul-agent", reason: "no-answer", sinceMs: SINCE_MS, forMs: 60_000 }],
  });

  test("advises checking the local network if Consul is unreachable and all local links are bad", () => {
    const health = clusterHealthOf(cluster(cutFromConsul(linksOf(4))));
    expect(health).toMatchObject({ state: "consul-silent", findings: [{ scope: "host", nodes: ["node-4"] }] });
    expect(statusLineOf(health, NOW_MS)).toMatchObject({
      suspect: "Consul does not answer. node-4 drops large packets.",
      advice: expect.stringMatching(/^Check node-4's own network first.*MTU to 1380\.$/),
    });
  });

  test("advises checking the Consul agent if Consul is unreachable and a local link is good", () => {
    expect(lineFor(cutFromConsul(linksOf(4).slice(1))).advice).toMatch(/^Check this node's Consul agent/);
  });
});

describe("clusterHealthOf: a node that has stopped publishing", () => {
  const lastSigned = (agoMs: number, validityMs = 300_000) =>
    ({ beacon: { record: { issuedAtMs: NOW_MS - agoMs, validityMs } } }) as unknown as Partial<NodeView>;
  const probing = (...faults: object[]) =>
    signed({
      issuedAtMs: NOW_MS,
      validityMs: 300_000,
      links: [{ peer: "node-3", sent: 300, received: 300, endMs: NOW_MS, faults, scanned: { paths: 32 } }],
    });
  /** A reader has neither the records of an expired node nor its links. */
  const withExpired = (peer: Partial<NodeView>): ClusterHealthInputs => {
    const inputs = cluster({ nodes: { 1: peer, 2: peer, 3: { trust: "expired" }, 4: peer, 5: peer } });
    delete inputs.nodes[2]?.beacon;
    return { ...inputs, links: inputs.links?.filter(({ a, b }) => a.name !== "node-3" && b.name !== "node-3") ?? [] };
  };

  test.each([
    [149_000, 300_000, "good"],
    [151_000, 300_000, "degraded"],
    [250_000, 600_000, "good"],
    [270_000, 600_000, "degraded"],
  ])("with a record that is %i ms old and valid for %i ms, is %s", (agoMs, validityMs, level) => {
    const health = clusterHealthOf(cluster({ nodes: { 1: probing(), 3: lastSigned(agoMs, validityMs) } }));
    expect(health).toMatchObject({ state: "good", level, isBad: false, suspects: [] });
  });

  test("names the node and Consul's port, before and after its records expire", () => {
    for (const of of [cluster({ nodes: { 1: probing(), 3: lastSigned(200_000) } }), withExpired(probing())])
      expect(verdictJson(clusterHealthOf(of), NOW_MS)).toMatchObject({
        state: "good",
        suspect: "node-3 is up, but cut off from Consul's servers.",
        proof: expect.stringContaining("All 10 links are good."),
        advice: expect.stringMatching(/8300.*token/),
        links: { measured: 10, waiting: 0 },
        findings: [{ kind: "not-publishing", level: "degraded", nodes: ["node-3"] }],
      });
  });

  test.each([
    [40_000, ["node-3"]],
    [95_000, []],
  ])("if Consul took the reader's last write %i ms ago, and no later one, blames %j", (agoMs, names) => {
    const nodes = { 1: { ...probing(), wroteAtMs: NOW_MS - agoMs }, 3: lastSigned(190_000) };
    expect(clusterHealthOf(cluster({ nodes })).findings.flatMap((one) => one.nodes)).toEqual(names);
  });

  test("says that all records have stopped, and calls no link good", () => {
    const nodes = { 1: lastSigned(155_000), 2: lastSigned(240_000), 3: lastSigned(199_000) };
    expect(verdictJson(clusterHealthOf(cluster({ hosts: 3, nodes })), NOW_MS)).toMatchObject({
      state: "consul-silent",
      level: "bad",
      suspect: "All nodes have stopped publishing measurements.",
      proof: expect.not.stringContaining("good"),
      advice: expect.stringMatching(/token may have been revoked.*disks/),
    });
  });

  test("names a lost Nomad client as degraded", () => {
    const nodes = { 2: signed({ issuedAtMs: NOW_MS, nomadDownSinceMs: at("03:02:10") }) };
    expect(lineFor(cluster({ nodes }))).toMatchObject({
      look: "degraded",
      suspect: "The Nomad client on node-2 is down.",
      proof: expect.stringMatching(/^Since 03:02:10 UTC.*not a network problem/),
    });
  });

  test("names a node without free ports as degraded, and ignores a resource of a later release", () => {
    const lineWith = (resource: string) =>
      lineFor(
        cluster({ nodes: { 2: signed({ issuedAtMs: NOW_MS, shortage: { resource, sinceMs: at("03:02:10") } }) } }),
      );
    expect(lineWith("ports")).toMatchObject({
      look: "degraded",
      suspect: "node-2 has no free ephemeral ports.",
      advice: expect.stringContaining("ip_local_port_range"),
    });
    expect(lineWith("inodes").look).not.toBe("degraded");
  });

  describe("after an outage of Consul", () => {
    const hasLacked = (agoMs = 0) =>
      signed({ ...probing().state?.record, issuedAtMs: NOW_MS - agoMs, hasLackedServers: true });
    const blamed = (inputs: ClusterHealthInputs) => clusterHealthOf(inputs).findings.flatMap(({ nodes }) => nodes);

    test.each<[string, Cluster["nodes"], string[]]>([
      ["the first node has just written again", { 1: hasLacked() }, []],
      ["most of those that have just written lacked the servers", { 1: probing(), 2: hasLacked(), 4: hasLacked() }, []],
      ["only one of two lacked them", { 1: probing(), 2: hasLacked() }, ["node-3"]],
      ["the others wrote a minute ago", { 1: hasLacked(60_000), 2: hasLacked(55_000) }, ["node-3"]],
    ])("judges a late node if %s", (_, nodes, names) => {
      expect(blamed(cluster({ nodes: { ...nodes, 3: lastSigned(200_000) } }))).toEqual(names);
    });

    test("does not blame a node whose records expired meanwhile", () => {
      expect(blamed(withExpired(hasLacked()))).toEqual([]);
    });
  });

  test("still names the fault of its links after its records expire", () => {
    expect(lineFor(withExpired(probing({ ...mtu(1_380), sinceMs: SINCE_MS })))).toMatchObject({
      suspect: "node-3 drops large packets.",
      proof: expect.stringContaining("Also: node-3 is up, but cut off from Consul's servers."),
    });
  });

  test.each<[string, Cluster]>([
    ["Consul has no leader", { silent: [noLeader("03:09:00")] }],
    ["no peer gets a reply from it", { nodes: { 1: probing({ what: "no-answer", sinceMs: SINCE_MS }) } }],
    ["its trouble is known", { nodes: { 3: { ...lastSigned(200_000), knownUntilMs: NOW_MS + 1 } } }],
  ])("is not a finding if %s", (_, of) => {
    const nodes = { 1: probing(), 3: lastSigned(200_000), ...of.nodes };
    expect(clusterHealthOf(cluster({ ...of, nodes })).findings).toEqual([]);
  });
});

describe("statusLineOf: a node that has rebooted", () => {
  test.each([
    ["before", 1_000, "unknown"],
    ["after", -1_000, "good"],
  ])("with reports from %s the outage that a peer signs (%i ms), the level is %s", (_, laterMs, level) => {
    const otherFaults = [{ peer: "node-2", fault: { what: "no-answer", sinceMs: NOW_MS + laterMs } }];
    const inputs = cluster({ nodes: { 1: signed({ issuedAtMs: NOW_MS, otherFaults }) } });
    expect(clusterHealthOf(inputs)).toMatchObject({ level, findings: [] });
  });

  test.each([
    [5_000, /^The sidecar on node-2 has just started\./],
    [25_000, /^Check the path between them/],
  ])("%i ms after its start, a peer that still signs the outage gets the advice %s", (agoMs, advice) => {
    const started = signed({ issuedAtMs: NOW_MS, links: [{ peer: "node-1", watchedSinceMs: NOW_MS - agoMs }] });
    const line = lineFor({ faults: { "1-2": { what: "no-answer" } }, nodes: { 2: started } });
    expect(line).toMatchObject({ suspect: "node-1 ↔ node-2 does not answer.", advice: expect.stringMatching(advice) });
  });
});

describe("statusLineOf: servers that die in turn", () => {
  test.each([
    [{}, "Consul has no leader."],
    [{ downServers: ["node-4"] }, "Consul has no leader: the server node-4 is down or cut off."],
  ])("names the first as an earlier failure, with the outage %j", (known, suspect) => {
    const dead: Partial<NodeView> = { alive: false, fault: { what: "node-down", failureTolerance: 0 } };
    const inputs = cluster({ nodes: { 5: dead }, silent: [{ ...noLeader("03:12:13"), ...known }] });
    expect(lineFor(inputs)).toMatchObject({
      suspect,
      proof: expect.stringContaining("node-5 had already failed earlier."),
    });
  });
});

describe("statusLineOf: Consul's writes fail", () => {
  test.each([
    [{ leader: "node-4" }, "Consul is not accepting writes. Its leader is node-4."],
    [{}, "Consul is not accepting writes."],
  ])("names the leader if the sidecar knows it: %j", (known, suspect) => {
    const inputs = cluster({ silent: [{ ...noLeader("03:12:13"), reason: "no-writes", ...known }] });
    expect(lineFor(inputs).suspect).toBe(suspect);
  });
});

describe("statusLineOf: links without a result", () => {
  const undecided = (of: Cluster): ClusterHealthInputs => {
    const inputs = cluster(of);
    for (const { a, fromA } of inputs.links ?? [])
      if (a.name === "node-1") Object.assign(fromA?.report ?? {}, { isUndecided: true });
    return inputs;
  };

  test("does not say that it is still measuring links that are being checked for a fault", () => {
    expect(lineFor(undecided({}))).toMatchObject({ suspect: "Checking 4 of 10 links.", look: "wait" });
  });

  test("counts them among all links", () => {
    expect(lineFor(undecided({ faults: all(slow, "2-3", "4-5") })).proof).toMatch(/^2 of 10 links are bad\./);
  });

  const busyWith = (link: object) =>
    signed({ isTooBusy: true, links: [{ peer: "node-5", sent: 300, received: 300, ...link }] });
  const rtt = { p50Us: 500 };

  test("does not call a node too busy if it is already said to stall", () => {
    const stall = { what: "host-stalled", rttUs: 4_000_000 } as const;
    const of = { faults: { "1-2": stall }, nodes: { 2: busyWith({ isUndecided: true }) } };
    expect(clusterHealthOf(cluster(of)).findings).toMatchObject([{ kind: "host-stalled" }]);
  });

  test.each([
    ["stays good if its links look good", { rtt }, "good"],
    ["is amber if it could time no reply", {}, "degraded"],
  ])("with a busy node, %s", (_name, link, level) => {
    expect(clusterHealthOf(cluster({ nodes: { 2: busyWith(link) } })).level).toBe(level);
  });

  test("says in amber which nodes are too busy to judge", () => {
    const busy = busyWith({ rtt, isUndecided: true });
    expect(lineFor(undecided({ nodes: { 1: busy, 2: busy } }))).toMatchObject({
      suspect: "node-1 and node-2 are too busy to measure reliably.",
      proof: "Their sidecars stall. 4 of 10 links show signs of a fault.",
      look: "degraded",
    });
  });
});

describe("statusLineOf: several faults", () => {
  const third = all(mtu(1_380), ...linksOf(3, 8));
  test.each<[string, Cluster, names: string[], cures: string[]]>([
    [
      "two nodes with different faults",
      { faults: { ...third, ...all(lossy, ...linksOf(5, 8)) } },
      ["node-5 loses packets.", "node-3 drops large packets."],
      ["Check node-5 first.", "of node-3, or lower the nodes' MTU to 1380"],
    ],
    [
      "two nodes with one kind of fault and different cures",
      { faults: { ...all(mtu(1_200), ...linksOf(5, 8)), ...third } },
      ["node-5 drops large packets.", "node-3 drops large packets."],
      ["of node-5, or lower the nodes' MTU to 1200", "of node-3, or lower the nodes' MTU to 1380"],
    ],
    [
      "a bad node and a degraded link",
      { faults: { ...third, "1-2": { what: "late-tail", rttUs: 90_000, usualUs: 500, shareRatio: 0.1 } } },
      ["node-3 drops large packets.", "node-1 ↔ node-2 delays some packets."],
      ["MTU to 1380", "full queue on the path of node-1 ↔ node-2"],
    ],
    [
      "two faults beside a dead node",
      { faults: { ...third, "1-2": { what: "tcp" } }, nodes: { 8: down("03:00:00") } },
      ["node-8 is down.", "node-3 drops large packets.", "node-1 ↔ node-2 drops TCP."],
      ["Start node-8.", "MTU to 1380", "firewall rules of node-1 ↔ node-2"],
    ],
  ])("names %s, each with its cure", (_, of, names, cures) => {
    const { suspect, proof, advice } = lineFor({ hosts: 8, ...of });
    for (const name of names) expect(`${suspect} ${proof}`).toContain(name);
    for (const cure of cures) expect(advice).toContain(cure);
  });
});

describe("statusLineOf: what was tested", () => {
  test("names what was not tested", () => {
    expect(lineFor({}).basis).toContain(
      "ECMP (32 flows), TCP handshakes. Not tested: large transfers, bandwidth, other addresses and ports, " +
        "containers' bridges, overlays, DNS, each client's path to a database, other datacenters, Raft.",
    );
  });

  test("does not list TCP if it passed in only one direction of a link", () => {
    const inputs = cluster();
    const [link] = inputs.links ?? [];
    const report = { ...link?.fromB?.report, scanned: { paths: 32, packetBytes: 1_500, tcp: false } };
    Object.assign(link ?? {}, { fromB: { report, ageMs: 0 } });
    expect(lineFor(inputs).basis).toContain("ECMP (32 flows). Not tested: TCP, large transfers");
  });

  test.each([
    [linksOf(3), "but node-3 is 104 ms from the others."],
    [["1-3", "2-3"], "but node-1 and node-3 are 104 ms apart."],
  ])("names a node only if all its links are long: %j", (pairs, ending) => {
    const inputs = cluster();
    for (const link of inputs.links ?? [])
      if (pairs.includes(`${link.a.name.at(-1)}-${link.b.name.at(-1)}`)) link.rtt = { p50Us: 104_000, p95Us: 105_000 };
    expect(lineFor(inputs).advice).toContain(ending);
  });
});

describe("statusHeaderLines", () => {
  const headerFor = (inputs: ClusterHealthInputs) =>
    statusHeaderLines({ ...inputs, verdict: clusterHealthOf(inputs) }, { columns: 80, color: false });

  test("gives a good cluster one line, and then says what was tested and what was not", () => {
    expect(headerFor(cluster())).toEqual([
      "All 10 links are good. 5 nodes reach each other as usual.",
      "Checks passed: loss below 0.5 %, MTU 1500, ECMP (32 flows), TCP handshakes.",
      "Not tested: large transfers, bandwidth, other addresses and ports, containers'",
      "bridges, overlays, DNS, each client's path to a database, other datacenters,",
      "Raft.",
    ]);
  });

  test("leaves out a bound on loss that counts the probes of an ended outage", () => {
    const verdict = clusterHealthOf(cluster());
    const snapshot = { ...cluster(), verdict: { ...verdict, tested: { ...verdict.tested!, maxLossRatio: 0.9 } } };
    expect(statusHeaderLines(snapshot, { columns: 80, color: false })[1]).toMatch(/^Checks passed: MTU 1500/);
  });

  test("lists the advice for several faults, each after its fault", () => {
    const inputs = cluster({ nodes: { 5: down("03:04:20") }, faults: all(slow, "1-3", "2-3", "3-4") });
    expect(headerFor(inputs).slice(2)).toEqual([
      "- node-5 is down. Start node-5. If it is up, check the network there. If it is",
      "  gone for good, run `hypercore cluster retire node-5`.",
      "- node-3 is slow. Check node-3 too.",
    ]);
    const { advice } = displayedStatusLineOf(clusterHealthOf(inputs), NOW_MS);
    expect(advice.split(" • ")).toHaveLength(2);
    expect(advice.replace(" • ", " ")).toBe(lineFor(inputs).advice);
  });

  test("names a far node in that line", () => {
    const inputs = cluster();
    for (const link of inputs.links ?? []) if (link.b.name === "node-5") link.rtt = { p50Us: 31_000, p95Us: 32_000 };
    expect(headerFor(inputs)[0]).toBe("All 10 links are good. node-5 is 31 ms from the others.");
  });

  test("does not count the sidecar's own job as affected work", () => {
    const inputs = cluster({ nodes: { 2: down("03:04:20", "hypercore-ibrl", "web") } });
    expect(headerFor(inputs).join(" ")).toContain("1 workload ran there: web.");
  });
});

describe("verdictJson", () => {
  test("lists active faults first and then ended ones, with one entry per faulty node", () => {
    const inputs = cluster({
      faults: {
        ...all(wasSlow, "1-3", "2-3", "3-4", "3-5"),
        "1-2": { what: "loss", lossRatio: 0.1, sinceMs: at("01:00:00"), untilMs: at("01:00:30") },
        "4-5": { what: "loss", lossRatio: 0.2 },
      },
    });
    expect(verdictJson(clusterHealthOf(inputs), NOW_MS).faults).toEqual([
      {
        what: "loss",
        hosts: ["node-4", "node-5"],
        sinceMs: SINCE_MS,
        untilMs: null,
        text: "node-4 ↔ node-5 loses packets.",
      },
      {
        what: "loss",
        hosts: ["node-1", "node-2"],
        sinceMs: at("01:00:00"),
        untilMs: at("01:00:30"),
        text: "node-1 ↔ node-2 lost packets for 30 s.",
      },
      {
        what: "slow",
        hosts: ["node-3"],
        sinceMs: wasSlow.sinceMs,
        untilMs: wasSlow.untilMs,
        text: "node-3 was slow for 14 min.",
      },
    ]);
  });
});
