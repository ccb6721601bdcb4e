/** Tests the list of the last day's faults: how nodes sign and store them, and how a reader locates them. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { verifyNodeMessage } from "../../../../../src/api/client/view-of.js";
import { buildNodeMessage } from "../../../../../src/api/messages/contract.js";
import { FaultLog } from "../../../../../src/beacon/diagnosis/detect/fault-log.js";
import type { CountedProbe } from "../../../../../src/beacon/diagnosis/detect/probes.js";
import { clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import { MAX_FAULTS, MAX_FAULTS_OUTSIDE_LINK_REPORTS } from "../../../../../src/beacon/records/codecs/link-codec.js";
import type { LinkFault, NodeState, PeerFault } from "../../../../../src/beacon/records/record.js";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { listFaults } from "../../../../../src/cli/faults/fault-list.js";
import { verdictJson } from "../../../../../src/cli/faults/verdict-json.js";
import { readObservations, writeObservations } from "../../../../../src/sidecar/disk/observation-file.js";
import { hasStateChanged } from "../../../../../src/sidecar/publish/significance.js";
import { FaultTelemetry } from "../../../../../src/sidecar/probe/links/fault-telemetry.js";
import { FormerStates } from "../../../../../src/sidecar/view/former-states.js";
import { fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { recordingLogger } from "../../../../harness/loggers.js";

/** Returns the time that is `s` seconds after a point two hours ago. */
const at = (s: number): number => NOW_MS - 7_200_000 + s * 1_000;
const during = (fromS: number, toS: number) => ({ sinceMs: at(fromS), untilMs: at(toS) });
const slow = (fromS: number, toS: number, ms = 40): LinkFault => ({
  what: "slow",
  rttUs: ms * 1_000,
  usualUs: 500,
  ...during(fromS, toS),
});
const loss = (fromS: number, toS: number, lossRatio = 0.1): LinkFault => ({
  what: "loss",
  lossRatio,
  ...during(fromS, toS),
});

interface Cluster {
  hosts: readonly number[];
  /** Returns the faults that `host` signs for its link with `peer`. */
  faults: (host: number, peer: number) => readonly LinkFault[];
  /** No node has a link to these nodes any more. */
  unlinked?: readonly number[];
  down?: number;
  rackOf?: (host: number) => string;
  watchedSinceMs?: (host: number, peer: number) => number;
}

function viewsOf({ hosts, faults, unlinked = [], down, rackOf, watchedSinceMs = () => 0 }: Cluster): NodeView[] {
  return hosts.map((host) => {
    const links = hosts
      .filter((peer) => peer !== host && !unlinked.includes(peer))
      .map((peer) => ({
        peerKey: Buffer.from(identity(peer).publicKey).toString("hex"),
        peer: `node-${peer}`,
        startMs: NOW_MS - 300_000,
        endMs: NOW_MS,
        sent: 300,
        received: 300,
        duplicates: 0,
        reordered: 0,
        longestBurst: 0,
        faults: faults(host, peer).filter(({ what }) => what !== "interruption"),
        watchedSinceMs: watchedSinceMs(host, peer),
      }));
    const otherFaults = [...new Set([...hosts, ...unlinked])].flatMap((peer) =>
      (peer === host ? [] : faults(host, peer))
        .filter(({ what }) => unlinked.includes(peer) || what === "interruption")
        .map((fault) => ({ peer: `node-${peer}`, fault })),
    );
    const name = `node-${host}`;
    const state = verifiedState(
      { node: name, issuedAtMs: NOW_MS, links, otherFaults, ...(rackOf && { rack: rackOf(host) }) },
      identity(host),
    );
    const presence = host === down ? { alive: false, fault: { what: "node-down" as const } } : { alive: true };
    return fullView({ name, key: host, view: { state, ...presence } });
  });
}

const verdictFor = (nodes: readonly NodeView[]) => clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
const listOf = (cluster: Cluster) => listFaults(verdictFor(viewsOf(cluster)));
const textsOf = (cluster: Cluster): string[] => listOf(cluster).map(({ text }) => text);
const ofHost =
  (bad: number, ...faults: LinkFault[]) =>
  (host: number, peer: number) =>
    host === bad || peer === bad ? faults : [];

describe("pastFaults", () => {
  const wasSlowAndDied = (end: Partial<LinkFault>) => (host: number, peer: number) => {
    const { untilMs: _, ...lasting } = slow(0, 0);
    return host === 3
      ? []
      : ofHost(3, { ...lasting, ...end }, { what: "no-answer", sinceMs: at(180), ...end })(host, peer);
  };

  test("keeps a node's fault after the node dies, and ends it at that moment", () => {
    expect(listOf({ hosts: [1, 2, 3, 4], unlinked: [3], down: 3, faults: wasSlowAndDied({}) })).toMatchObject([
      { text: "node-3 is down.", sinceMs: at(180), untilMs: null },
      { text: "node-3 was slow for at least 3 min.", scope: "host", ...during(0, 180), figures: { latencyMs: 40 } },
    ]);
  });

  test("keeps the outage of a removed node and marks it as cut short", () => {
    const faults = wasSlowAndDied({ untilMs: NOW_MS - 1_000, isCutShort: true });
    const cluster = { hosts: [1, 2, 4], unlinked: [3], faults };
    expect(listOf(cluster)).toMatchObject([
      { kind: "no-answer", scope: "host", nodes: ["node-3"], sinceMs: at(180), cutShort: true },
      { kind: "slow", nodes: ["node-3"], ...during(0, 180) },
    ]);
    expect(verdictFor(viewsOf(cluster)).state).toBe("good");
  });

  test("keeps a fault unchanged after two witnesses have left, also for API clients", () => {
    const faults = (host: number, peer: number) => ofHost(3, slow(host, 500 - host, 50 - host))(host, peer);
    const before = viewsOf({ hosts: [1, 2, 3, 4], faults });
    const [own, other] = viewsOf({ hosts: [3, 4], unlinked: [1, 2], faults }) as [NodeView, NodeView];
    const former = new FormerStates();
    expect(former.update(before, NOW_MS)).toEqual([]);
    const sent = verifyNodeMessage(
      buildNodeMessage({ ...own, formerStates: former.update([own, other], NOW_MS) }),
      NOW_MS,
    );
    expect(verdictFor(before).ended).toMatchObject([
      { finding: { level: "bad", nodes: ["node-3"], worst: { rttUs: 49_000 } }, ...during(1, 499) },
    ]);
    expect(verdictFor([sent, other]).ended).toEqual(verdictFor(before).ended);
    expect(former.update([own, other], NOW_MS + 86_400_001)).toEqual([]);
  });

  test("still blames the node if good links to it began after its fault", () => {
    const faults = (host: number, peer: number) =>
      Math.max(host, peer) > 4 ? [] : ofHost(3, slow(0, 300))(host, peer);
    const watchedSinceMs = (host: number, peer: number): number => (Math.max(host, peer) > 4 ? at(3_000) : 0);
    expect(textsOf({ hosts: [1, 2, 3, 4, 5, 6, 7, 8], faults, watchedSinceMs })).toEqual([
      "node-3 was slow for 5 min.",
    ]);
  });

  test("gives separate times and figures to two nodes that lose packets one after the other", () => {
    const faults = (second: LinkFault) => (host: number, peer: number) =>
      host * peer === 6
        ? [{ ...second, sinceMs: at(0), lossRatio: 0.3 }]
        : [...ofHost(2, loss(0, 240, 0.3))(host, peer), ...ofHost(3, second)(host, peer)];
    const cluster = { hosts: [1, 2, 3, 4], faults: faults(loss(330, 600)) };
    expect(verdictFor(viewsOf(cluster)).ended.map(({ finding }) => finding.worst.lossRatio)).toEqual([0.1, 0.3]);
    // The list leaves these figures out, because they are only the highest estimates.
    expect(listOf(cluster)).toMatchObject([
      { nodes: ["node-3"], ...during(330, 600), worst: "", figures: { lossPercent: null } },
      { nodes: ["node-2"], ...during(0, 240), worst: "", figures: { lossPercent: null } },
    ]);
    const lasting = faults({ what: "loss", sinceMs: at(330), lossRatio: 0.1 });
    expect(listOf({ hosts: [1, 2, 3, 4], faults: lasting })).toMatchObject([
      { nodes: ["node-3"], sinceMs: at(330), untilMs: null },
      { nodes: ["node-2"], ...during(0, 240) },
    ]);
  });

  test("lists two nodes that were down together as two outages, each until its last witness stopped probing", () => {
    const faults = (host: number, peer: number): LinkFault[] => {
      if (host % 2 === 0 || peer % 2 === 1) return [];
      const outage = peer === 2 ? during(90, 140) : { ...during(0, 150 + host * 50), isCutShort: true as const };
      return [{ what: "no-answer", ...outage }];
    };
    expect(listOf({ hosts: [1, 2, 3, 4], faults })).toMatchObject([
      { scope: "host", nodes: ["node-4"], ...during(0, 300), cutShort: true },
      { scope: "host", nodes: ["node-2"], ...during(90, 140), cutShort: false },
    ]);
  });

  test("keeps a link that is slow for an hour apart from the nodes' faults in that hour", () => {
    const faults = (host: number, peer: number) =>
      host * peer === 2
        ? [slow(0, 3_600)]
        : [1, 3, 4, 5].flatMap((bad) => ofHost(bad, slow(bad * 600, bad * 600 + 120))(host, peer));
    expect(textsOf({ hosts: [1, 2, 3, 4, 5], faults })).toEqual([
      "node-1 ↔ node-2 was slow for 1 h.",
      ...[5, 4, 3, 1].map((host) => `node-${host} was slow for 2 min.`),
    ]);
  });

  test("lists interruptions, stalls and degraded faults in valid JSON, and the cluster stays good", () => {
    const faults = (host: number, peer: number): LinkFault[] => [
      ...ofHost(1, { what: "interruption", ...during(7_100, 7_104) })(host, peer),
      ...ofHost(2, { ...loss(100, 700, 0.01), what: "slight-loss" })(host, peer),
      ...(peer === 3
        ? ([
            { what: "no-answer", ...during(7_000, 7_020) },
            { what: "host-stalled", rttUs: 20e6, ...during(7_000, 7_020) },
          ] as const)
        : []),
    ];
    const verdict = verdictFor(viewsOf({ hosts: [1, 2, 3, 4], faults }));
    expect(listFaults(verdict).map(({ kind, level, text }) => [kind, level, text])).toEqual([
      ["interruption", "info", "node-1 was interrupted for 4 s."],
      ["host-stalled", "degraded", "node-3 stalled for 20 s."],
      ["loss", "degraded", "node-2 lost packets for 10 min."],
    ]);
    expect(verdictJson(verdict, NOW_MS)).toMatchObject({ state: "good", level: "good", faults: [] });
    const schema = JSON.parse(readFileSync("schemas/cluster-faults.schema.json", "utf8")) as object;
    const isValid = new Ajv2020({ strict: false }).compile(schema);
    isValid({ schemaVersion: 1, silentSources: [], faults: listFaults(verdict), verdict: {} });
    expect(isValid.errors).toBeNull();
  });

  test("does not list the outage of a node that is still down as ended when its peers stop probing it", () => {
    const outage: LinkFault = { what: "no-answer", ...during(180, 600), isCutShort: true };
    const faults = (host: number, peer: number) => (host !== 3 && peer === 3 ? [outage] : []);
    expect(listOf({ hosts: [1, 2, 3, 4], unlinked: [3], down: 3, faults })).toMatchObject([
      { text: "node-3 is down.", sinceMs: at(180), untilMs: null },
    ]);
  });

  test("lists a node that was cut off, and so signed the outages too, as one fault of that node", () => {
    const faults = ofHost(3, { what: "no-answer", ...during(0, 300) });
    expect(listOf({ hosts: [1, 2, 3, 4], faults })).toMatchObject([
      { kind: "no-answer", scope: "host", nodes: ["node-3"], ...during(0, 300) },
    ]);
  });

  test("lists a whole rack that was down as one fault", () => {
    const faults = (host: number, peer: number): LinkFault[] =>
      host <= 4 && peer > 4 ? [{ what: "no-answer", ...during(0, 300) }] : [];
    const rackOf = (host: number): string => (host > 4 ? "r2" : "r1");
    expect(verdictFor(viewsOf({ hosts: [1, 2, 3, 4, 5, 6], faults, rackOf })).ended).toMatchObject([
      {
        finding: { level: "bad", scope: "boundary", sides: [{ label: { type: "rack", name: "r2" } }, {}], links: 8 },
        ...during(0, 300),
      },
    ]);
  });
});

/** Probes each peer once a second. `rttOf` returns milliseconds, or undefined for a lost probe. */
function probed(seconds: number, peers: readonly string[], rttOf: (s: number, peer: string) => number | undefined) {
  const log = new FaultLog();
  const { logger, lines } = recordingLogger((fields, message) => [message, fields] as const);
  const telemetry = new FaultTelemetry(logger, at(0));
  const links = peers.map((peer) => ({ peer, probes: [] as CountedProbe[], usualUs: 1_000 }));
  for (let s = 0; s < seconds; s += 1) {
    for (const { peer, probes } of links) {
      const [ms, head] = [rttOf(s, peer), { sequence: s, sentAtMs: at(s) }];
      const reply = { outcome: "received", reflectorSequence: s, reordered: false } as const;
      probes.push(ms === undefined ? { outcome: "lost", ...head } : { rttUs: ms * 1_000, ...reply, ...head });
      if (probes.length > 300) probes.shift();
    }
    if (s % 5 !== 0) continue;
    log.updateFaults(links, at(s), true);
    telemetry.logChanges(log.all(new Set(peers), at(s)), at(s));
  }
  return { log, lines };
}
const only = (...peers: string[]) => new Set(peers);

describe("FaultLog", () => {
  test("signs eight faults in the link report and the day's other faults outside it", () => {
    const { log } = probed(3_500, ["b"], (s) => (s % 300 >= 100 && s % 300 < 160 ? 42 : 1));
    expect(log.faultsForLinkReport("b")).toHaveLength(MAX_FAULTS);
    expect(log.faultsOutsideLinkReports(only("b"), only("b"), at(3_500)).map(({ fault }) => fault.sinceMs)).toEqual(
      [1_000, 700, 400, 100].map(at),
    );
    expect(log.faultsOutsideLinkReports(only(), only(), at(3_500))).toHaveLength(12);
    expect(log.faultsOutsideLinkReports(only(), only(), at(3_500 + 86_400))).toEqual([]);
  });

  test("keeps the loss ratio when a lossy peer dies, and cuts both faults short when probing stops", () => {
    const { log } = probed(401, ["b"], (s) => (s >= 300 || (s >= 100 && s % 10 === 0) ? undefined : 1));
    const faults = log.faultsOutsideLinkReports(only(), only(), at(900)).map(({ fault }) => fault);
    const cut = { untilMs: at(400), isCutShort: true };
    expect(faults).toMatchObject([
      { what: "loss", sinceMs: at(100), ...cut },
      { what: "no-answer", sinceMs: at(300), ...cut },
    ]);
    expect(faults[0]?.lossRatio).toBeLessThan(0.15);
  });

  test("signs a single interruption outside the link report, which triggers one publication", () => {
    const { log, lines } = probed(200, ["b"], (s) => (s >= 100 && s < 104 ? undefined : 1));
    const otherFaults = log.faultsOutsideLinkReports(only("b"), only("b"), at(200));
    expect([log.faultsForLinkReport("b"), otherFaults]).toEqual([
      [],
      [{ peer: "b", fault: { what: "interruption", ...during(100, 104) } }],
    ]);
    expect(lines).toMatchObject([["links were interrupted briefly", { peers: ["b"], durationMs: 4_000 }]]);
    const [without, within] = [verifiedState({}).record, verifiedState({ otherFaults }).record];
    const isDue = (before: NodeState, now: NodeState): boolean => hasStateChanged(before, now, 0);
    expect([isDue(without, within), isDue(within, within), isDue(within, without)]).toEqual([true, false, false]);
  });

  test("keeps the bad faults if there are too many, and they add less than 4 kB to a state", () => {
    const peers = Array.from({ length: 100 }, (_, i) => `prod-worker-${i}`);
    const brief: LinkFault = { what: "interruption", ...during(500, 504) };
    const log = new FaultLog(peers.map((peer, i) => [peer, [brief, slow(0, 100 + i)]]));
    const otherFaults = log.faultsOutsideLinkReports(only(), only(), NOW_MS);
    expect(otherFaults.map(({ peer, fault }) => [peer, fault.what])).toEqual(
      peers
        .toReversed()
        .map((peer) => [peer, "slow"])
        .slice(0, MAX_FAULTS_OUTSIDE_LINK_REPORTS),
    );
    const { record } = verifiedState({});
    const bytes = encodeState({ ...record, otherFaults });
    expect(decodeState(bytes).otherFaults).toEqual(otherFaults);
    expect(bytes.length - encodeState(record).length).toBeLessThan(4_000);
  });
});

describe("FaultTelemetry", () => {
  test("logs one line when a fault begins and one when it ends", () => {
    const { lines } = probed(400, ["b", "c", "d"], (s, peer) => (peer === "b" && s >= 100 && s < 200 ? 42 : 1));
    const fields = { kind: "slow", severity: "bad", peers: ["b"], since: new Date(at(100)).toISOString() };
    expect(lines).toMatchObject([
      ["a network fault began", { ...fields, latencyMs: 42, usualLatencyMs: 1 }],
      ["a network fault ended", { ...fields, durationMs: 100_000 }],
    ]);
  });

  test("logs one line for a whole dead rack", () => {
    const peers = Array.from({ length: 20 }, (_, i) => `n${i}`);
    const { lines } = probed(200, peers, (s, peer) => (peers.indexOf(peer) < 8 && s >= 100 ? undefined : 1));
    expect(lines).toMatchObject([["a network fault began", { kind: "no-answer", links: 8 }]]);
  });

  test("logs at most six lines for a link that fails every three minutes, and an end for each beginning", () => {
    const { lines } = probed(6_000, ["b"], (s) => (s < 3_600 && s % 180 >= 150 ? undefined : 1));
    expect(lines.length).toBeLessThanOrEqual(6);
    const count = (message: string): number => lines.filter(([line]) => line === message).length;
    expect(count("a network fault began")).toBeGreaterThan(0);
    expect(count("a network fault ended")).toBe(count("a network fault began"));
  });

  /** Passes each list of faults for ten seconds, and returns the lines that are logged. */
  function linesFor(...lists: PeerFault[][]) {
    const { logger, lines } = recordingLogger((fields, message) => [message, fields] as const);
    const telemetry = new FaultTelemetry(logger, at(0));
    for (const [i, faults] of lists.entries())
      for (const s of [0, 5]) telemetry.logChanges(faults, at(100 + 10 * i + s));
    return lines;
  }
  const badPaths: LinkFault = { what: "dead-paths", sinceMs: at(90), shareRatio: 0.25 };

  test("does not log a fault that ended before the sidecar started", () => {
    expect(linesFor([{ peer: "b", fault: slow(-600, -300) }])).toEqual([]);
  });

  test("does not call a fault ended if its link is only not probed any more", () => {
    const cut: LinkFault = { ...badPaths, untilMs: at(110), isCutShort: true };
    expect(linesFor([{ peer: "b", fault: badPaths }], [{ peer: "b", fault: cut }])).toMatchObject([
      ["a network fault began", { sharePercent: 25 }],
      ["faulty links are no longer probed", { peers: ["b"], durationMs: 20_000 }],
    ]);
  });

  test("forgets a fault that has left the list, and logs it again if it comes back", () => {
    const faults = [{ peer: "b", fault: badPaths }];
    expect(linesFor(faults, [], faults).map(([message]) => message)).toEqual(Array(2).fill("a network fault began"));
  });

  test("logs the figures of the slowest of several links", () => {
    const faults = [20, 90, 40].map((ms): PeerFault => ({
      peer: `n${ms}`,
      fault: { what: "slow", sinceMs: at(90), rttUs: ms * 1_000 },
    }));
    expect(linesFor(faults)).toMatchObject([["a network fault began", { links: 3, latencyMs: 90 }]]);
  });
});

describe("readObservations and writeObservations", () => {
  test("keep faults, read the file of release 0.2, and skip invalid entries", async () => {
    const directory = tempDir("observations-");
    const path = join(directory, "observations.json");
    const row = { peer: "node-a", scorePpm: 990_000, atMs: NOW_MS };
    const faults: PeerFault[] = [
      { peer: "node-a", fault: slow(0, 60) },
      { peer: "node-a", fault: { what: "interruption", ...during(100, 104) } },
      { peer: "gone", fault: loss(0, 60) },
    ];
    writeObservations(directory, { observations: [row], faults });
    expect(readObservations(directory)).toEqual({ observations: [row], faults });
    const { v } = JSON.parse(readFileSync(path, "utf8")) as Record<string, unknown>;
    const observations = [{ ...row, faults: [slow(0, 60)] }];
    writeFileSync(path, JSON.stringify({ v, observations }));
    expect(readObservations(directory)).toEqual({ observations: [row], faults: faults.slice(0, 1) });
    const broken = [null, { peer: "a" }, { peer: "no name", fault: slow(0, 1) }, { peer: "a", fault: loss(0, 1, 7) }];
    writeFileSync(path, JSON.stringify({ v, observations, faults: [...broken, ...faults] }));
    expect(readObservations(directory).faults).toEqual(faults);
  });
});
