/**
 * Measures the CPU time of the findings and of the history on made-up records of large clusters, as ratios to the
 * findings of a healthy cluster of the same size.
 */
import { diagnoseCluster } from "../src/beacon/diagnosis/diagnosis.js";
import { historyOf } from "../src/beacon/diagnosis/history/past.js";
import type { LinkFault, NodeState, SignedLinkReport } from "../src/beacon/records/record.js";
import type { NodeView } from "../src/beacon/trust/node-view.js";
import { choosePeers } from "../src/sidecar/probe/peers/choose-peers.js";
import { type Random, seededRandom } from "../test/harness/seeded-random.js";
import { median, type Report, runBench } from "./report.js";

const SIZES = [250, 500, 1_000];
const NOW_MS = 1_795_464_000_000;
const [MINUTE_MS, HOUR_MS, DAY_MS] = [60_000, 3_600_000, 86_400_000];
const RACK_SIZE = 20;

interface Situation {
  name: string;
  /** Returns the fault that node `from` signs for its link to node `to`. Nodes are numbered from 0. */
  fault?(from: number, to: number, random: Random): LinkFault | undefined;
  isDown?(node: number): boolean;
}

const loss = (agoMs: number, random: Random): LinkFault => ({
  what: "loss",
  sinceMs: NOW_MS - agoMs - Math.round(20_000 * random()),
  lossRatio: 0.08 + 0.04 * random(),
});

const SITUATIONS: readonly Situation[] = [
  { name: "healthy" },
  { name: "cluster-wide loss", fault: (_, __, random) => loss(MINUTE_MS, random) },
  {
    name: "cluster-wide loss that ended 10 h ago",
    fault: (_, __, random) => ({
      ...loss(10 * HOUR_MS + 10 * MINUTE_MS, random),
      untilMs: NOW_MS - 10 * HOUR_MS - Math.round(20_000 * random()),
    }),
  },
  {
    name: "8 interruptions per node",
    fault: (_, __, random) => {
      const sinceMs = NOW_MS - MINUTE_MS - Math.round(0.9 * DAY_MS * random());
      return { what: "interruption", sinceMs, untilMs: sinceMs + 4_000 };
    },
  },
  {
    name: "a quarter of the nodes lose packets",
    fault: (from, to, random) => (from % 4 === 0 || to % 4 === 0 ? loss(MINUTE_MS, random) : undefined),
  },
  {
    name: "a rack is down",
    fault: (from, to) =>
      from >= RACK_SIZE && to < RACK_SIZE ? { what: "no-answer", sinceMs: NOW_MS - MINUTE_MS } : undefined,
    isDown: (node) => node < RACK_SIZE,
  },
];

const nameOf = (node: number): string => `n${node}`;

/** Returns the peers that each node probes. */
function peersOf(size: number): number[][] {
  const members = Array.from({ length: size }, (_, node) => nameOf(node));
  const usable = new Map(members.map((name) => [name, undefined]));
  return members.map((self) =>
    choosePeers({ self, members, seed: "dc1", epoch: 1 }, usable).map((name) => Number(name.slice(1))),
  );
}

function clusterIn(situation: Situation, peers: readonly number[][]): NodeView[] {
  const random = seededRandom(1);
  const reportOn = (peer: number, sent: number): SignedLinkReport => ({
    peerKey: nameOf(peer),
    peer: nameOf(peer),
    startMs: NOW_MS - 5 * MINUTE_MS,
    endMs: NOW_MS,
    sent,
    received: sent,
    duplicates: 0,
    reordered: 0,
    longestBurst: 0,
  });
  return peers.map((own, node) => {
    const name = nameOf(node);
    const faults = own.map((peer) => situation.fault?.(node, peer, random));
    const probed = own.map((peer, i): SignedLinkReport => {
      const fault = faults[i]?.what === "interruption" ? undefined : faults[i];
      const lossRatio = fault === undefined || fault.untilMs !== undefined ? 0 : (fault.lossRatio ?? 1);
      const rtt = { minUs: 280, p50Us: 300, p95Us: 350, p99Us: 400 };
      return {
        ...reportOn(peer, 300),
        rtt,
        faults: fault === undefined ? [] : [fault],
        watchedSinceMs: NOW_MS - DAY_MS,
        scanned: { paths: 32, packetBytes: 1_500, tcp: true },
        present: { lossRatio, ...(lossRatio < 1 && { rtt }) },
      };
    });
    const answered = peers.flatMap((theirs, peer) =>
      theirs.includes(node) && !own.includes(peer) ? [reportOn(peer, 0)] : [],
    );
    const otherFaults = own.flatMap((peer, i) =>
      faults[i]?.what === "interruption" ? [{ peer: nameOf(peer), fault: faults[i] }] : [],
    );
    const rack = `r${Math.floor(node / RACK_SIZE)}`;
    const links = [...probed, ...answered];
    const record = { node: name, issuedAtMs: NOW_MS, validityMs: 5 * MINUTE_MS, rack, links, otherFaults };
    const state = { key: { hex: name }, record: record as Partial<NodeState> };
    const liveness = situation.isDown?.(node) ? { alive: false, fault: { what: "node-down" } } : { alive: true };
    return { name, trust: "pinned", beacon: state, state, ...liveness } as unknown as NodeView;
  });
}

function cpuMsOf(run: () => unknown): number {
  const before = process.cpuUsage();
  run();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

function measure({ runs }: { runs: number }): Report {
  const cases = SIZES.flatMap((size) => {
    const peers = peersOf(size);
    return SITUATIONS.map((situation) => {
      const timesMs = { findings: [] as number[], history: [] as number[] };
      return { size, situation, nodes: clusterIn(situation, peers), timesMs };
    });
  });
  // The cases take turns, so that a change in the machine's load affects all alike. The first turn warms up.
  for (let run = 0; run <= runs; run += 1)
    for (const { nodes, timesMs } of cases) {
      let diagnosis!: ReturnType<typeof diagnoseCluster>;
      timesMs.findings.push(cpuMsOf(() => (diagnosis = diagnoseCluster({ nodes, nowMs: NOW_MS }))));
      timesMs.history.push(cpuMsOf(() => historyOf(nodes, diagnosis, NOW_MS)));
    }
  const msOf = (part: "findings" | "history", situation: Situation | undefined, size: number): number =>
    median(cases.find((one) => one.size === size && one.situation === situation)?.timesMs[part].slice(1) ?? []);
  return {
    title: "Cost of the findings and of the history",
    method: `Method: median CPU time of ${runs} runs, in racks of ${RACK_SIZE}. Ratios are to the findings of a healthy cluster of that size.`,
    columns: [
      { key: "name", heading: "Cluster" },
      ...SIZES.map((size) => ({ key: `ratio${size}`, heading: `Ratio, ${size} nodes`, digits: 1 })),
      { key: "largestMs", heading: "1000 nodes, ms" },
      { key: "growthRatio", heading: "1000 nodes / 250 nodes", digits: 1 },
    ],
    rows: (["findings", "history"] as const).flatMap((part) =>
      SITUATIONS.map((situation) => ({
        name: `${part}: ${situation.name}`,
        ...Object.fromEntries(
          SIZES.map((size) => [`ratio${size}`, msOf(part, situation, size) / msOf("findings", SITUATIONS[0], size)]),
        ),
        largestMs: msOf(part, situation, 1_000),
        growthRatio: msOf(part, situation, 1_000) / msOf(part, situation, 250),
      })),
    ),
  };
}

await runBench({ runs: 9 }, measure);
