/** Tests the assessment of the cluster's health and the status line that describes it. */
import type { LinkView } from "../../../../src/beacon/quality/links.js";
import { type ClusterHealthInputs, clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { LinkFault } from "../../../../src/beacon/records/record.js";
import type { NodeView, DependencyOutage } from "../../../../src/beacon/trust/node-view.js";
import { verdictJson } from "../../../../src/cli/views/nodes/faults.js";
import { statusLineOf } from "../../../../src/cli/views/nodes/status-line.js";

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
      const half = {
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
        fromA: { half, ageMs: 0 },
        fromB: { half, ageMs: 0 },
      } as unknown as LinkView;
    }),
  );
  // Past faults are read from the states.
  const hasPast = Object.values(faults).some(({ untilMs }) => untilMs !== undefined);
  const stateOf = (node: string) => {
    const own = links.flatMap(({ a, b, fromA }) =>
      [a.name, b.name].includes(node) ? [{ ...fromA?.half, peer: (a.name === node ? b : a).name }] : [],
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
      "5 hosts reach each other as usual. The last fault ended yesterday at 06:46:20 UTC: node-3 was slow for 14 min.",
      "Something is slow? It is not the network between these hosts.",
    ],
    [
      "measuring",
      { sent: (pair) => (pair.includes("5") ? 10 : 300) },
      "Still measuring: 6 of 10 links are known.",
      "All 6 are good. The others need 20 probes each: about 10 s more.",
      "Nothing to do yet.",
    ],
    [
      "one bad link",
      { faults: { "1-4": { what: "loss", lossRatio: 0.12, sinceMs: at("02:53:31") } } },
      "node-1 → node-4 loses packets.",
      "12 % loss since 02:53:31 UTC. The other 9 links are good, also those of these two hosts.",
      "Look at the path between them: cables, switches, routes.",
    ],
    [
      "two bad links of one host",
      { faults: { "1-3": { ...slow, rttUs: 42_000 }, "3-4": slow } },
      "2 of 10 links are bad.",
      "Both have node-3 at one end. Worst: node-1 → node-3, 42 ms (usually 0.5 ms) since 03:11:40 UTC.",
      "Look at what these links have in common: switches, routes, uplinks.",
    ],
    [
      "one bad host",
      {
        faults: { ...all(slow, "1-3", "3-4", "3-5"), "2-3": { ...slow, rttUs: 42_000, sinceMs: at("02:41:07") } },
        nodes: { 3: running("web", "cron") },
      },
      "node-3 is slow.",
      "4 of 10 links are bad, all with node-3 at one end. Worst: node-2 → node-3, 42 ms (usually 0.5 ms) since 02:41:07 UTC.",
      "Look at node-3 first. 2 workloads run there: web, cron.",
    ],
    [
      "two dead hosts",
      { nodes: { 2: down("03:04:20", "a", "b", "c"), 3: down("03:06:02", "d", "e") } },
      "node-2 and node-3 are down.",
      "Consul says so, since 03:04:20 and 03:06:02 UTC. The other 3 links are good.",
      "Start node-2 and node-3. If they run, look at the network there. 5 workloads ran there.",
    ],
    [
      "the same, and Consul is silent",
      {
        nodes: { 2: { ...lost("03:04:20"), ...running("web") }, 3: lost("03:06:02") },
        silent: [noLeader("03:06:10")],
      },
      "Two hosts and Consul do not answer.",
      "node-2 since 03:04:20 UTC, node-3 since 03:06:02 UTC. Consul has had no leader since 03:06:10 UTC, and cannot say if they are down. This sidecar still reaches both other hosts. The other 3 links are good.",
      "Look at these hosts first, then at Consul's servers. 1 workload ran there: web.",
    ],
    [
      "only Consul is silent",
      { silent: [noLeader("03:12:13")] },
      "Consul has no leader.",
      "Since 03:12:13 UTC. This sidecar still reaches all 4 other hosts. Other values are up to 27 s old. All 10 links are good.",
      "Look at Consul's servers.",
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

  test("quotes the suspect's own worst link even if another link is worse", () => {
    const faults = { ...all(slow, "1-3", "2-3", "3-4", "3-5"), "1-4": { what: "loss", lossRatio: 0.5 } as const };
    expect(lineFor({ faults })).toMatchObject({
      suspect: "node-3 is slow.",
      proof: expect.stringContaining("most with node-3 at one end. Worst: node-1 → node-3, 41 ms") as string,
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
    expect(lineFor(faultyCluster("eu-1", "eu-1", "eu-1")).suspect).toBe("3 hosts in eu-1 are slow.");
    expect(lineFor(faultyCluster("eu-1", "eu-2", "eu-1")).suspect).toBe("3 hosts are slow.");
    expect(lineFor(faultyCluster()).suspect).toBe("3 hosts are slow.");
  });

  test("says that it is still measuring in a new cluster and after a node joins", () => {
    expect(lineFor({ ...cluster(), links: [] })).toMatchObject({
      suspect: "Still measuring: 0 of 10 links are known.",
      proof: "They need 20 probes each.",
      look: "wait",
    });
    const four = cluster({ hosts: 4 });
    for (const trust of ["pinned", "unverified", "expired"] as const) {
      const { beacon: _, ...node } = host("node-5", { trust });
      expect(lineFor({ ...four, nodes: [...four.nodes, node] })).toMatchObject({
        suspect: "Still measuring: 6 of 10 links are known.",
        proof: "All 6 are good. node-5 has no link yet. The others need 20 probes each.",
      });
    }
    expect(lineFor({ hosts: 1 })).toMatchObject({ suspect: "No link is measured yet.", look: "wait" });
  });

  test("stays good while a large cluster resamples its links, but waits for a new node", () => {
    const sumOf = (pair: string) => pair.split("-").reduce((sum, number) => sum + Number(number), 0);
    expect(lineFor({ hosts: 20, sent: (pair) => (sumOf(pair) % 5 === 0 ? 5 : 300) }).look).toBe("good");
    expect(lineFor({ hosts: 20, sent: (pair) => (pair.endsWith("-20") ? 5 : 300) }).suspect).toBe(
      "Still measuring: 171 of 190 links are known.",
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
        "4 hosts reach each other as usual. Not counted: 1 host left the cluster, 1 host in maintenance, 1 host without a sidecar, 1 host in other clusters, 1 host not trusted.",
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
      suspect: "Three hosts and Consul do not answer.",
      advice: "No other host answers: look at this host's own network first.",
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
      suspect: "All 6 links are good.",
      proof: expect.stringContaining(
        "node-4 is down, as is known until 2026-01-05. node-3 is slow, as is known until 2026-01-05.",
      ) as string,
      look: "good",
    });
    expect(lineFor(faultyCluster(NOW_MS - 1)).suspect).toBe("node-4 is down.");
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
        text: "node-4 → node-5 loses packets.",
      },
      {
        what: "loss",
        hosts: ["node-1", "node-2"],
        sinceMs: at("01:00:00"),
        untilMs: at("01:00:30"),
        text: "node-1 → node-2 lost packets for 30 s.",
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
