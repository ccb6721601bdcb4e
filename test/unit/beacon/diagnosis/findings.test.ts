/** Tests the location and level of findings, and what self-reported values can change about them. */
import * as fc from "fast-check";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type {
  BusyPeriod,
  Cause,
  LinkFault,
  NodeState,
  SignedLinkReport,
} from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { verdictJson } from "../../../../src/cli/faults/verdict-json.js";
import { nodesWithWarnings } from "../../../../src/policy/node-warnings.js";

const NOW_MS = 1_795_464_000_000;
const SINCE_MS = NOW_MS - 60_000;
type ReportOverrides = Partial<SignedLinkReport> | undefined;
const signs = (what: LinkFault["what"], more: Partial<LinkFault> = {}): ReportOverrides => ({
  faults: [{ what, sinceMs: SINCE_MS, lossRatio: 0.15, ...more }],
});
const LOSS = signs("loss");

/** Builds a full mesh of nodes h1, h2 and so on. The callback returns what one node signs about its link to another. */
function cluster(
  size: number,
  reportOf: (from: number, to: number) => ReportOverrides,
  stateOf: (host: number) => Partial<NodeState> | undefined = () => undefined,
): NodeView[] {
  const numbers = Array.from({ length: size }, (_, i) => i + 1);
  return numbers.map((from) => {
    const links = numbers
      .filter((to) => to !== from)
      .map((to) => ({
        peer: `h${to}`,
        peerKey: `h${to}`,
        startMs: NOW_MS - 300_000,
        endMs: NOW_MS,
        sent: 300,
        received: 300,
        watchedSinceMs: NOW_MS - 3_600_000,
        faults: [],
        scanned: { paths: 32, packetBytes: 1_500, tcp: true },
        ...reportOf(from, to),
      }));
    const signed = {
      key: { hex: `h${from}` },
      record: { issuedAtMs: NOW_MS, validityMs: 300_000, links, ...stateOf(from) },
    };
    return { name: `h${from}`, trust: "pinned", alive: true, beacon: signed, state: signed } as unknown as NodeView;
  });
}
const json = (nodes: NodeView[]) => verdictJson(clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }), NOW_MS);
const found = (nodes: NodeView[]) => json(nodes).findings.map(({ level, scope, text }) => `${level} ${scope}: ${text}`);
const ofHost = (host: number, report: ReportOverrides) => (from: number, to: number) =>
  from === host || to === host ? report : undefined;

describe("findingsOf: boundaries", () => {
  const across = (last: number) => (from: number, to: number) => (from <= last !== to <= last ? LOSS : undefined);

  test.each<[string, (host: number) => Partial<NodeState>, string]>([
    ["zones", (host) => ({ zone: host <= 2 ? "a" : "b" }), "zone a and zone b"],
    ["racks", (host) => ({ zone: "a", rack: `r${Math.ceil(host / 2)}` }), "rack r1 and (h3, h4 and 4 more)"],
    ["no labels", () => ({}), "(h1, h2) and (h3, h4 and 4 more)"],
    ["labels that do not fit", (host) => ({ zone: `z${host % 2}` }), "(h1, h2) and (h3, h4 and 4 more)"],
  ])("names the two sides of a boundary with %s, and warns placement of no node", (_, stateOf, sides) => {
    const nodes = cluster(8, across(2), stateOf);
    expect(found(nodes)).toEqual([`bad boundary: The connection between ${sides} loses packets.`]);
    expect(nodesWithWarnings(nodes, NOW_MS).size).toBe(0);
  });

  test("finds the boundary between two of three zones and leaves the third out", () => {
    const zoneOf = (host: number) => ["a", "b", "c"][host % 3] as string;
    const isCut = (from: number, to: number) => [zoneOf(from), zoneOf(to)].sort().join() === "a,c";
    const { findings } = json(
      cluster(
        9,
        (from, to) => (isCut(from, to) ? LOSS : undefined),
        (host) => ({ zone: zoneOf(host) }),
      ),
    );
    expect(findings).toMatchObject([{ scope: "boundary", links: 9, sides: [{ zone: "c" }, { zone: "a" }] }]);
  });

  test("blames the node instead of a boundary if its zone has only that node", () => {
    const nodes = cluster(5, across(1), (host) => ({ zone: host === 1 ? "a" : "b" }));
    expect(found(nodes)).toEqual(["bad host: h1 loses packets."]);
  });
});

describe("findingsOf: faulty nodes", () => {
  test("blames no node for anything that a single node signs", async () => {
    const report = fc.option(
      fc.constantFrom(LOSS, signs("no-answer"), signs("large-packets"), signs("host-stalled"), {
        isUndecided: true as const,
      }),
      { nil: undefined },
    );
    await fc.assert(
      fc.property(fc.integer({ min: 3, max: 8 }), fc.array(report, { minLength: 9, maxLength: 9 }), (size, lies) => {
        const nodes = cluster(size, (from, to) => (from === 1 ? lies[to] : undefined));
        expect(json(nodes).findings.filter(({ scope }) => scope !== "link")).toEqual([]);
        expect(nodesWithWarnings(nodes, NOW_MS).size).toBe(0);
      }),
      { seed: 1, numRuns: 300 },
    );
  });

  test("blames a node that signs no fault if two peers sign one", () => {
    expect(found(cluster(3, (_, to) => (to === 2 ? LOSS : undefined)))).toEqual(["bad host: h2 loses packets."]);
  });

  test("keeps a node degraded if only one peer signs a bad fault", () => {
    const nodes = cluster(5, (from, to) => (to !== 2 ? undefined : from === 1 ? LOSS : signs("slight-loss")));
    expect(found(nodes)).toEqual(["bad link: h1 ↔ h2 loses packets.", "degraded host: h2 loses packets."]);
    expect(nodesWithWarnings(nodes, NOW_MS).size).toBe(0);
  });

  test("counts undecided links neither as good nor as evidence against a node", () => {
    const nodes = cluster(4, (from, to) => ofHost(2, LOSS)(from, to) ?? { isUndecided: true });
    expect(json(nodes)).toMatchObject({ state: "links-bad", links: { measured: 3, bad: 3, waiting: 3 } });
  });

  test.each([
    [1, ["bad host: h2 loses packets."]],
    [20, []],
  ])("judges links that stay undecided by the %i probes that they lost", (lost, expected) => {
    const lasting = ofHost(2, signs("loss", { sinceMs: NOW_MS - 200_000 }));
    const nodes = cluster(6, (from, to) => lasting(from, to) ?? { isUndecided: true, received: 300 - lost });
    expect(found(nodes).filter((text) => text.includes("host:"))).toEqual(expected);
  });

  test("does not blame the node whose records are the last to show that a cluster-wide loss has fallen", () => {
    const fallen = { ...LOSS, received: 280, present: { lossRatio: 0.01 } };
    const stale = ofHost(2, { ...LOSS, received: 270, present: { lossRatio: 0.1 } });
    const nodes = cluster(6, (from, to) => stale(from, to) ?? fallen);
    expect(found(nodes).filter((text) => text.includes("host:"))).toEqual([]);
  });

  test("blames no node among four if only one link does not have the fault", () => {
    const nodes = cluster(4, (from, to) => (from * to === 4 ? undefined : signs("dead-paths")));
    expect(found(nodes).filter((text) => text.includes("host:"))).toEqual([]);
  });

  test("names a slow line, and not a node at it whose other links have only just restarted", () => {
    const slow = signs("slow", { rttUs: 50_000, usualUs: 300 });
    const restarted = { sent: 5, received: 5, rtt: { minUs: 300, p50Us: 300, p95Us: 300, p99Us: 300 } };
    const nodes = cluster(8, (from, to) => (from <= 4 !== to <= 4 ? slow : from <= 4 ? restarted : undefined));
    expect(json(nodes).findings).toMatchObject([{ scope: "boundary", links: 16 }]);
  });

  test.each([
    [60, 4, []],
    [60, 5, ["bad host: h1 loses packets."]],
    [100, 4, ["bad host: h1 loses packets."]],
  ])(
    "waits at most 90 s for a node that signs its links as undecided: %i s, peers up to h%i",
    (ageS, last, expected) => {
      const loss = signs("loss", { sinceMs: NOW_MS - 1_000 * ageS });
      const reportOf = (from: number, to: number): ReportOverrides =>
        from === 1 ? { isUndecided: true } : to === 1 && from <= last ? loss : undefined;
      expect(found(cluster(8, reportOf)).filter((text) => text.includes("host:"))).toEqual(expected);
    },
  );

  test("does not blame the node whose links recover last from a cluster-wide fault", () => {
    const ended = signs("loss", { untilMs: NOW_MS - 20_000 });
    const { findings } = json(cluster(6, (from, to) => ofHost(2, LOSS)(from, to) ?? ended));
    expect(findings.filter(({ scope }) => scope !== "link")).toEqual([]);
  });

  test("reports a node's fault beside a cluster-wide fault of another kind", () => {
    const nodes = cluster(6, (from, to) => ofHost(2, LOSS)(from, to) ?? signs("large-packets", { packetBytes: 1_400 }));
    expect(found(nodes)).toEqual([
      "bad host: h2 loses packets.",
      "bad cluster: The whole network drops large packets.",
    ]);
  });

  test("does not let links that began after a delay clear the slow node", () => {
    const slow = signs("slow", { rttUs: 30_000, usualUs: 500 });
    const young = { watchedSinceMs: SINCE_MS + 1_000 };
    const nodes = cluster(9, (from, to) => ofHost(1, Math.max(from, to) <= 4 ? slow : young)(from, to));
    expect(found(nodes)).toEqual(["bad host: h1 is slow."]);
  });
});

describe("findingsOf: several faults at once", () => {
  const delay = (ms: number) => signs(ms < 10 ? "slight-delay" : "slow", { rttUs: 300 + ms * 1_000, usualUs: 300 });
  const loss = (percent: number) => ({
    ...signs(percent < 0.75 ? "slight-loss" : "loss", { lossRatio: percent / 100 }),
    received: Math.round(300 - 3 * percent),
  });
  const zones = (host: number) => ({ zone: host <= 4 ? "a" : "b" });
  const isAcross = (from: number, to: number): boolean => from <= 4 !== to <= 4;

  test.each([
    ["delay rises", delay(130), delay(18)],
    ["delay falls", delay(300), delay(40)],
    ["loss rises", loss(20), loss(2)],
  ])("blames no node whose record differs while the cluster's %s", (_name, larger, smaller) => {
    const present = ({ faults }: ReportOverrides = {}) => {
      const { rttUs = 300, lossRatio = 0 } = faults?.[0] ?? {};
      return { present: { lossRatio, rtt: { p50Us: rttUs, p95Us: rttUs } } };
    };
    const reportOf = (from: number) => (from <= 2 ? larger : smaller);
    const nodes = cluster(8, (from) => ({ ...reportOf(from), ...present(reportOf(from)) }));
    expect(json(nodes).findings.filter(({ scope }) => scope === "host")).toEqual([]);
  });

  test("blames no node whose links are the first to turn bad in a slow cluster, beside a fault of another kind", () => {
    const isFirst = (from: number, to: number): boolean => Math.min(from, to) <= 2;
    const nodes = cluster(6, (from, to) => (from * to === 30 ? signs("tcp") : delay(isFirst(from, to) ? 11 : 9)));
    expect(json(nodes).findings.filter(({ scope }) => scope === "host")).toEqual([]);
  });

  test("keeps a node degraded although its links to two bad nodes are bad", () => {
    const nodes = cluster(
      8,
      (from, to) => ofHost(5, delay(30))(from, to) ?? ofHost(6, delay(30))(from, to) ?? ofHost(3, delay(3.7))(from, to),
    );
    expect(found(nodes)).toEqual(["bad host: h5 is slow.", "bad host: h6 is slow.", "degraded host: h3 is slow."]);
  });

  test.each([
    [4, loss(40), loss(1.2), ["bad host: h2 loses packets.", "bad cluster: The whole network loses packets."]],
    [12, loss(25), loss(3), ["bad host: h2 loses packets.", "bad cluster: The whole network loses packets."]],
    [8, delay(200), delay(3.7), ["bad host: h2 is slow.", "degraded cluster: The whole network is slow."]],
    [8, delay(300), delay(20), ["bad host: h2 is slow.", "bad cluster: The whole network is slow."]],
    [8, loss(20), loss(12), ["bad cluster: The whole network loses packets."]],
  ])("names a node beside the cluster only if it is far worse: case %#", (size, ofNode, ofAll, expected) => {
    expect(found(cluster(size, (from, to) => ofHost(2, ofNode)(from, to) ?? ofAll))).toEqual(expected);
  });

  test.each([
    [0.2, "degraded"],
    [2, "bad"],
  ])("names a node that loses 15 %% beside a line that loses %d %%, which keeps its own level", (percent, level) => {
    const reportOf = (from: number, to: number) =>
      ofHost(1, loss(15))(from, to) ?? (isAcross(from, to) ? loss(percent) : undefined);
    expect(found(cluster(8, reportOf, zones))).toEqual([
      "bad host: h1 loses packets.",
      `${level} boundary: The connection between zone a and zone b loses packets.`,
    ]);
  });

  test("names a link that is far worse than the cluster's fault", () => {
    expect(found(cluster(6, (from, to) => loss(from * to === 2 ? 50 : 1)))).toEqual([
      "bad cluster: The whole network loses packets.",
      "bad link: h1 ↔ h2 loses packets.",
    ]);
  });

  test.each([4, 5, 8])("does not blame a node for one faulty link and one lie: %i nodes", (size) => {
    const nodes = cluster(size, (from, to) => (from * to === 2 || (from === 3 && to === 1) ? LOSS : undefined));
    expect(found(nodes)).toEqual(["bad link: h1 ↔ h2 loses packets.", "bad link: h1 ↔ h3 loses packets."]);
  });

  test("names a lossy node among four although a link between two witnesses is undecided", () => {
    const nodes = cluster(4, (from, to) => ofHost(1, LOSS)(from, to) ?? (from * to === 8 ? { isUndecided: true } : {}));
    expect(found(nodes)).toEqual(["bad host: h1 loses packets."]);
  });

  test("names a line although one node has not decided its own links", () => {
    const reportOf = (from: number, to: number): ReportOverrides =>
      from === 1 ? { isUndecided: true } : isAcross(from, to) ? LOSS : undefined;
    expect(found(cluster(7, reportOf))).toEqual([
      "bad boundary: The connection between (h5, h6, h7) and (h1, h2 and 2 more) loses packets.",
    ]);
  });

  test("blames a node whose links are bad in different ways", () => {
    const kinds = [LOSS, signs("no-answer"), signs("flapping")];
    const nodes = cluster(7, (from, to) => ofHost(1, kinds[(from + to) % 3])(from, to));
    expect(found(nodes)).toEqual(["bad host: h1 does not answer."]);
  });

  test.each(["lossy-paths", "dead-paths"] as const)("blames a lossy node that signs %s as the cause", (what) => {
    const nodes = cluster(5, (from, to) => (from === 1 ? signs(what) : to === 1 ? LOSS : undefined));
    expect(json(nodes).findings).toMatchObject([{ scope: "host", level: "bad", nodes: ["h1"] }]);
  });

  test("names the slow node if all links began after its delay, but are far faster", () => {
    const young = { watchedSinceMs: NOW_MS - 30_000, rtt: { minUs: 300, p50Us: 300, p95Us: 300, p99Us: 300 } };
    expect(found(cluster(8, (from, to) => ofHost(3, delay(30))(from, to) ?? young))).toEqual(["bad host: h3 is slow."]);
  });

  test("does not blame the cluster while most links are still new", () => {
    const nodes = cluster(5, (from, to) => (from + to <= 5 ? LOSS : { sent: 5, received: 5 }));
    expect(json(nodes).findings.map(({ scope }) => scope)).toEqual(Array(4).fill("link"));
  });
});

describe("findingsOf: a fault that many links share", () => {
  const blamed = (nodes: NodeView[]) => found(nodes).filter((text) => text.includes("host:"));
  const slow = signs("slow", { rttUs: 30_000, usualUs: 300 });

  test.each([
    [100, []],
    [200, ["bad host: h1 drops large packets."]],
  ])("waits for the other links if one of them has the node's fault too: after %i s", (ageS, expected) => {
    const large = signs("large-packets", { sinceMs: NOW_MS - 1_000 * ageS });
    const nodes = cluster(5, (from, to) => ofHost(1, large)(from, to) ?? (from * to === 6 ? large : undefined));
    expect(blamed(nodes)).toEqual(expected);
  });

  test("blames no node while more than a third of its peers' other links have the fault", () => {
    const lasting = signs("loss", { sinceMs: NOW_MS - 600_000 });
    const nodes = cluster(7, (from, to) => (from === 7 || to === 7 || from <= 3 === to <= 3 ? lasting : undefined));
    expect(blamed(nodes)).toEqual([]);
  });

  test("blames a node at once although another one has only just recovered from the same fault", () => {
    const ended = ofHost(2, signs("loss", { untilMs: NOW_MS - 20_000 }));
    const nodes = cluster(5, (from, to) => ofHost(1, LOSS)(from, to) ?? ended(from, to));
    expect(blamed(nodes)).toEqual(["bad host: h1 loses packets."]);
  });

  test.each([20, 200])("blames no node at a lossy line from which its neighbour recovered %i s ago", (ageS) => {
    const loss = { sinceMs: NOW_MS - 600_000, lossRatio: 0.03 };
    const ended = { ...signs("loss", { untilMs: NOW_MS - 1_000 * ageS, ...loss }), received: 297 };
    const nodes = cluster(6, (from, to) =>
      from <= 2 === to <= 2 ? undefined : (ofHost(1, signs("loss", loss))(from, to) ?? ended),
    );
    expect(blamed(nodes)).toEqual([]);
  });

  test("blames no node at a slow line if its only neighbour is blamed for another fault", () => {
    const nodes = cluster(7, (from, to) => {
      const delay = from <= 2 !== to <= 2 ? slow : undefined;
      return { faults: [delay, ofHost(2, signs("dead-paths"))(from, to)].flatMap((report) => report?.faults ?? []) };
    });
    expect(blamed(nodes)).toEqual(["bad host: h2 has a bad path."]);
  });

  test("does not blame a node that has no links yet for one faulty link and one lie", () => {
    const notProbed = { sent: 0, received: 0 };
    const reportOf = (from: number, to: number) => (to === 1 && from <= 3 ? slow : ofHost(1, notProbed)(from, to));
    expect(blamed(cluster(6, reportOf))).toEqual([]);
  });

  test.each<[string, ReportOverrides, string[]]>([
    ["lose as many probes", { received: 294 }, []],
    ["sign as much loss now", { present: { lossRatio: 0.02 } }, []],
    ["lose a tenth as many", { received: 299 }, ["bad host: h1 loses packets."]],
    ["were only interrupted", { received: 290, longestBurst: 10 }, ["bad host: h1 loses packets."]],
  ])("compares a lossy node with links that sign no fault, but %s", (_, others, expected) => {
    const lossy = { ...signs("loss", { sinceMs: NOW_MS - 600_000, lossRatio: 0.03 }), received: 291 };
    expect(blamed(cluster(6, (from, to) => ofHost(1, lossy)(from, to) ?? others))).toEqual(expected);
  });

  test.each([
    [0.012, []],
    [0.15, ["bad host: h1 loses packets."]],
  ])("waits longer for the last links to recover if the loss is small: %f", (lossRatio, expected) => {
    const loss = { sinceMs: NOW_MS - 3_600_000, lossRatio };
    const ended = signs("loss", { untilMs: NOW_MS - 400_000, ...loss });
    expect(blamed(cluster(6, (from, to) => ofHost(1, signs("loss", loss))(from, to) ?? ended))).toEqual(expected);
  });

  test.each([
    [30, []],
    [70, ["bad host: h1 has a bad path."]],
  ])("gives the other links a minute to try their paths: after %i s", (ageS, expected) => {
    const dead = signs("dead-paths", { sinceMs: NOW_MS - 1_000 * ageS, lossRatio: 1 });
    expect(blamed(cluster(4, ofHost(1, dead)))).toEqual(expected);
  });

  test.each([
    [60, []],
    [100, ["bad host: h1 is slow."]],
  ])("waits for the rest of the rack if the node's link within it is good: after %i s", (ageS, expected) => {
    const delay = signs("slow", { sinceMs: NOW_MS - 1_000 * ageS, rttUs: 30_000, usualUs: 300 });
    const reportOf = (from: number, to: number) => (from * to === 2 ? undefined : ofHost(1, delay)(from, to));
    expect(blamed(cluster(6, reportOf, (host) => ({ rack: host <= 2 ? "a" : "b" })))).toEqual(expected);
  });

  test.each<[string, Partial<LinkFault>, number, string[]]>([
    ["has not linked again", {}, 2, []],
    ["was dropped a moment ago", { untilMs: NOW_MS - 5_000, isCutShort: true }, 2, []],
    ["was dropped long ago", { untilMs: NOW_MS - 200_000, isCutShort: true }, 2, ["bad host: h1 is slow."]],
    ["was slow towards the node too", {}, 1, ["bad host: h1 is slow."]],
  ])("judges a node at a slow line whose restarting neighbour %s", (_, end, firstSigner, expected) => {
    const fault = { what: "slow", sinceMs: NOW_MS - 600_000, rttUs: 30_000, usualUs: 300 } as const;
    const stateOf = (host: number) =>
      host >= firstSigner ? { otherFaults: [{ peer: "h9", fault: { ...fault, ...end } }] } : undefined;
    expect(blamed(cluster(5, ofHost(1, { faults: [fault] }), stateOf))).toEqual(expected);
  });

  test.each([
    [0.2, []],
    [0.01, ["bad host: h1 is flapping."]],
  ])("tells a flapping node from a loss of %f that the other links have not confirmed yet", (lossRatio, expected) => {
    const flapping = ofHost(1, signs("flapping"));
    expect(blamed(cluster(6, (from, to) => flapping(from, to) ?? { present: { lossRatio } }))).toEqual(expected);
  });

  test("names the cluster although a node with another fault cannot show the shared one", () => {
    const [dead, sinceMs] = [signs("dead-paths", { lossRatio: 1 }), NOW_MS - 600_000];
    const verySlow = signs("slow", { sinceMs, rttUs: 130_000, usualUs: 300 });
    expect(found(cluster(5, (from, to) => ofHost(4, verySlow)(from, to) ?? dead))).toEqual([
      "bad host: h4 is slow.",
      expect.stringMatching(/^bad cluster: .* path/),
    ]);
  });

  test("does not take a few lossy links among links with a degraded path for a loss of the whole cluster", () => {
    const paths = signs("lossy-paths", { shareRatio: 0.125 });
    const nodes = cluster(8, (from, to) => (from + to === 9 ? LOSS : paths));
    expect(found(nodes).filter((text) => text.startsWith("bad cluster"))).toEqual([]);
  });

  test("names a slow node while all links are being examined for a loss", () => {
    const examined = { isUndecided: true, present: { lossRatio: 0.01, rtt: { p50Us: 300, p95Us: 350 } } } as const;
    expect(blamed(cluster(6, (from, to) => ofHost(1, slow)(from, to) ?? examined))).toEqual(["bad host: h1 is slow."]);
  });
});

describe("findingsOf: self-reported hints", () => {
  const stalled = (host: number) =>
    host === 2 ? { stalledAtMs: NOW_MS - 5_000, stalls: { shareRatio: 0.7, delayUs: 40_000 } } : undefined;

  test("ignores a self-reported stall that no peer sees", () => {
    expect(json(cluster(4, () => undefined, stalled))).toMatchObject({ level: "good", findings: [] });
  });

  test.each([
    [{ shareRatio: 0.3, delayUs: 40_000 }, "h2 stalls."],
    [{ shareRatio: 0.01, delayUs: 16_000 }, "h2 delays some packets."],
  ])("blames late replies on the node's stalls only if those explain them: %o", (stalls, text) => {
    const late = signs("late-tail", { rttUs: 45_000, usualUs: 500, shareRatio: 0.3 });
    const nodes = cluster(4, ofHost(2, late), (host) => (host === 2 ? { ...stalled(2), stalls } : undefined));
    expect(found(nodes)).toEqual([`degraded host: ${text}`]);
  });

  test("changes the advice but not the level for a slow node that reports a stall", () => {
    const { findings } = json(cluster(4, ofHost(2, signs("slow", { rttUs: 45_000, usualUs: 500 })), stalled));
    expect(findings).toMatchObject([{ kind: "slow", level: "bad", advice: expect.stringContaining("CPU load of h2") }]);
  });

  test.each<[string, ReportOverrides, Partial<NodeState>, RegExp]>([
    ["the port is closed", {}, {}, /^Open the probe port/],
    ["only replies are dropped", { isReceiving: true }, {}, /^Probes arrive, but their replies do not/],
    ["a gateway rewrites addresses", {}, { unknownSender: "10.98.0.1" }, /^Probes reach h\d from 10\.98\.0\.1/],
  ])("advises the right firewall change for blocked probes if %s", (_, report, stateOf, advice) => {
    const blocked = { ...signs("no-answer", { tcpPasses: true }), ...report };
    expect(
      json(
        cluster(
          3,
          () => blocked,
          () => stateOf,
        ),
      ).findings,
    ).toMatchObject([{ kind: "probe-port", scope: "cluster", advice: expect.stringMatching(advice) }]);
  });
});

describe("verdictJson: compatibility with release 0.2", () => {
  test("shows a degraded finding in level, and leaves state, bad and faults unchanged", () => {
    const nodes = cluster(4, ofHost(2, signs("slight-loss", { lossRatio: 0.005 })));
    expect(json(nodes)).toMatchObject({
      level: "degraded",
      state: "good",
      bad: false,
      faults: [],
      suspect: "h2 loses packets.",
      basis: "",
      findings: [{ kind: "loss", scope: "host", nodes: ["h2"], sinceMs: SINCE_MS, figures: { lossPercent: 0.5 } }],
    });
    expect(nodesWithWarnings(nodes, NOW_MS).size).toBe(0);
  });

  test.each(["large-packets", "dead-paths", "new-flows", "tcp", "flapping"] as const)(
    "reports a node with %s as a loss fault, and warns placement of it",
    (what) => {
      const nodes = cluster(4, ofHost(2, signs(what)));
      expect(json(nodes)).toMatchObject({ state: "hosts-bad", bad: true, faults: [{ what: "loss", hosts: ["h2"] }] });
      expect([...nodesWithWarnings(nodes, NOW_MS).keys()]).toEqual(["h2"]);
    },
  );
});

describe("findingsOf: counters", () => {
  const CRC = { counter: "crc", device: "eth0", count: 4_100, sinceMs: SINCE_MS, untilMs: NOW_MS };
  const reporting =
    (host: number, ...causes: Cause[]) =>
    (signer: number) => ({ counters: { read: ["carrier", "crc"], causes: signer === host ? causes : [] } });
  const CRC_ADVICE = "eth0 of h3 has counted 4,100 CRC errors since 19:59:00 UTC. Replace its cable or transceiver.";
  const NONE = "Check h3 first. No error counter on h3 rose during the fault (checked: carrier, CRC).";

  test.each<[string, (host: number) => Partial<NodeState>, string]>([
    ["a cause", reporting(3, CRC), CRC_ADVICE],
    ["no cause", reporting(3), NONE],
    ["only a peer's cause", reporting(1, CRC), NONE],
    ["the cause of an earlier fault", reporting(3, { ...CRC, sinceMs: 0, untilMs: SINCE_MS - 600_000 }), NONE],
    ["no report", () => ({}), "Check h3 first."],
    [
      "a report from before the fault",
      (host) => ({ ...reporting(3)(host), issuedAtMs: SINCE_MS - 1 }),
      "Check h3 first.",
    ],
    [
      "a counter of a later release",
      reporting(3, { ...CRC, counter: "fec" }),
      "The counter fec of h3 has risen by 4,100 since 19:59:00 UTC.",
    ],
  ])("advises on a lossy node with %s", (_, stateOf, advice) => {
    expect(json(cluster(4, ofHost(3, LOSS), stateOf))).toMatchObject({ suspect: "h3 loses packets.", advice });
  });

  test("names the cause at one end of a link, and keeps the cure of the fault's kind", () => {
    const tooLarge = signs("large-packets", { packetBytes: 1_380 });
    const nodes = cluster(4, (from, to) => (from * to === 3 ? tooLarge : undefined), reporting(3, CRC));
    expect(json(nodes).advice).toMatch(new RegExp(`^${CRC_ADVICE} Check the MTU`));
  });

  test("stays green beside a cause and a slow port, and mentions the port", () => {
    const slowPorts = [{ device: "eth1", mbit: 100, formerMbit: 1_000, isHalfDuplex: true } as const];
    const nodes = cluster(
      4,
      () => undefined,
      (host) => (host === 3 ? { ...reporting(3, CRC)(3), slowPorts } : {}),
    );
    const { level, findings, proof, advice } = json(nodes);
    expect([level, findings, proof + advice]).toEqual(["good", [], expect.not.stringContaining("CRC")]);
    expect(proof).toContain("eth1 of h3 runs at 100 Mbit/s instead of 1 Gbit/s, half duplex: check its cable");
  });
});

describe("findingsOf: a busy node", () => {
  const ago = (minutes: number): number => NOW_MS - minutes * 60_000;
  const span = (since: number, until?: number) => ({
    sinceMs: ago(since),
    ...(until !== undefined && { untilMs: ago(until) }),
  });
  const slow = (since: number, until?: number): LinkFault => ({
    what: "slow",
    rttUs: 51_000,
    usualUs: 400,
    ...span(since, until),
  });
  const jump = (since: number, until?: number): BusyPeriod => ({
    kbit: 95_400,
    isSending: false,
    ...span(since, until),
  });
  const withJumps = (faults: LinkFault[], busyPeriods: BusyPeriod[]) =>
    cluster(4, ofHost(3, { faults }), (host) => (host === 3 ? { busyPeriods } : {}));
  const [BUSY, SLOW] = ["degraded host: h3 is busy: it receives 95 Mbit/s.", "bad host: h3 is slow."];

  test.each<[string, LinkFault[], BusyPeriod[], string]>([
    ["a delay that began with its traffic", [slow(9)], [jump(9)], BUSY],
    ["a delay that its links have yet to end", [slow(3)], [jump(3, 0.5)], BUSY],
    ["a delay that paused", [slow(2), slow(5, 3)], [jump(5)], BUSY],
    ["a second delay after an hour", [slow(2), slow(63, 60)], [jump(63, 60), jump(2)], BUSY],
    ["a delay of more than ten minutes", [slow(11)], [jump(11)], SLOW],
    ["a start that it moves", [slow(11)], [jump(2)], SLOW],
    ["a second delay within an hour", [slow(2), slow(50, 47)], [jump(50, 47), jump(2)], SLOW],
    ["a second delay, whose first it conceals", [slow(2), slow(50, 47)], [jump(2)], SLOW],
    ["traffic that began long before", [slow(2)], [jump(8)], SLOW],
    ["a delay that outlasts its traffic", [slow(5)], [jump(5, 3)], SLOW],
    ["loss", [{ what: "loss", lossRatio: 0.1, ...span(2) }, slow(2)], [jump(2)], "bad host: h3 loses packets."],
  ])("judges a node with %s", (_, faults, busyPeriods, expected) => {
    const nodes = withJumps(faults, busyPeriods);
    expect(found(nodes)).toEqual([expected]);
    expect(json(nodes)).toMatchObject({ bad: expected !== BUSY, suspect: expected.split("host: ")[1] });
  });

  test("counts the ten minutes from the peers' start, whatever the node signs", () => {
    const reportOf = (from: number, to: number) =>
      to === 3 ? { faults: [slow(11)] } : from === 3 ? { faults: [slow(1)] } : undefined;
    expect(found(cluster(4, reportOf, (host) => (host === 3 ? { busyPeriods: [jump(11), jump(1)] } : {})))).toEqual([
      SLOW,
    ]);
  });

  test("excuses a node whose peer was busy within the hour", () => {
    const reportOf = (from: number, to: number) => ({
      faults: [...([from, to].includes(3) ? [slow(2)] : []), ...([from, to].includes(1) ? [slow(20, 17)] : [])],
    });
    const nodes = cluster(4, reportOf, (host) =>
      host % 2 === 1 ? { busyPeriods: [host === 3 ? jump(2) : jump(20, 17)] } : {},
    );
    expect(found(nodes)).toEqual([BUSY]);
  });

  describe("at a wider place", () => {
    const lateTail: LinkFault = { ...slow(2), what: "late-tail", shareRatio: 0.3 };
    const zoneOf = (host: number, size: number) => (host <= size / 2 ? "a" : "b");
    const betweenZones = (size: number, fault: LinkFault, jumps: Record<number, BusyPeriod>) =>
      cluster(
        size,
        (from, to) => (zoneOf(from, size) === zoneOf(to, size) ? undefined : { faults: [fault] }),
        (host) => ({ zone: zoneOf(host, size), ...(jumps[host] && { busyPeriods: [jumps[host]] }) }),
      );

    test.each([
      [4, slow(2)],
      [4, lateTail],
      [8, slow(2)],
      [8, lateTail],
    ])(
      "names the heaviest traffic that began with a delay between zones of %d nodes, at the same level",
      (size, fault) => {
        const jumps = { 2: jump(2), 3: { ...jump(2), kbit: 12_000 }, [size]: { ...jump(30), kbit: 900_000 } };
        const nodes = betweenZones(size, fault, jumps);
        expect(found(nodes)).toEqual(found(betweenZones(size, fault, {})));
        expect(json(nodes).advice).toMatch(/^h2 is busy: it receives 95 Mbit\/s\. The delay began with that traffic/);
      },
    );

    test("names no node whose traffic began at another time", () => {
      expect(json(betweenZones(8, slow(2), { 2: jump(30) })).advice).toContain("The nodes themselves are fine.");
    });

    test("names the node if all links are slow", () => {
      const nodes = cluster(
        6,
        () => ({ faults: [slow(2)] }),
        (host) => (host === 5 ? { busyPeriods: [jump(2)] } : {}),
      );
      expect(found(nodes)).toEqual(["bad cluster: The whole network is slow."]);
      expect(json(nodes).advice).toMatch(/^h5 is busy/);
    });
  });

  test.each([
    [4, "degraded"],
    [14, "bad"],
  ] as const)("lists a delay that began %d minutes ago and has ended as %s", (since, level) => {
    const health = clusterHealthOf({ nodes: withJumps([slow(since, 1)], [jump(since, 1)]), silent: [], nowMs: NOW_MS });
    expect(health.ended).toMatchObject([{ finding: { kind: "slow", level, nodes: ["h3"] } }]);
  });
});
