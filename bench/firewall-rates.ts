/**
 * Measures the highest packet and flow rates that a node receives, and whether the rate limits of common firewalls drop
 * anything (test/harness/lab-firewall.ts). The limits are in place before the first sidecar starts.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import * as faults from "../test/harness/lab-faults.js";
import { type FirewallCounts, limitRates, takeFirewallCounts } from "../test/harness/lab-firewall.js";
import { pageOf } from "../test/harness/lab-outputs.js";
import { missing } from "../test/harness/needs.js";
import { type Report, runBench } from "./report.js";

const DEFAULTS = { hosts: 13, seconds: 120 };
const FREEZE_MS = 20_000;

async function measure({ hosts, seconds }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  const skipReason = whyNoLab ?? missing("nft");
  if (skipReason !== null) throw new Error(skipReason);
  if (hosts < 4 || seconds < 1) throw new RangeError("--hosts must be at least 4, and --seconds at least 1.");
  const lab = await Lab.start(0, { spare: hosts });
  const [first, , faulty] = lab.hosts as [Host, Host, Host];
  const healthy = lab.hosts.filter((host) => host !== faulty);
  const rows: Report["rows"][number][] = [];
  const observe = async (phase: string, isFaulty: boolean): Promise<void> => {
    await sleep(seconds * 1_000, undefined, { signal });
    const { findings } = (await pageOf(first)).verdict;
    const found =
      findings
        .filter(({ level }) => level === "bad")
        .map(({ kind, scope, nodes }) => `${kind} of ${scope} ${nodes.join(" ")}`)
        .join("; ") || null;
    const groups = isFaulty ? { healthy, faulty: [faulty] } : { all: lab.hosts };
    for (const [nodes, group] of Object.entries(groups)) {
      const counts: FirewallCounts[] = [];
      // One `nft` runs at a time, because many at once would stall the sidecars.
      for (const host of group) counts.push(await takeFirewallCounts(host));
      rows.push({ phase, nodes, ...worstOf(counts), found });
      process.stderr.write(`${JSON.stringify(rows.at(-1))}\n`);
    }
  };
  try {
    await Promise.all(lab.hosts.map(({ agent }) => agent.start().then(() => agent.waitReady({ signal }))));
    for (const host of lab.hosts) await limitRates(host);
    await Promise.all(lab.hosts.map(({ sidecar }) => sidecar.start().then(() => sidecar.waitReady({ signal }))));
    await observe("all sidecars start", false);
    await observe("at rest", false);
    await faults.drop([[faulty], healthy], faults.roundTripLoss(10));
    await observe("a node loses 10 %", true);
    faulty.sidecar.pause();
    await sleep(FREEZE_MS, undefined, { signal }).finally(() => faulty.sidecar.resume());
    await faults.repair(lab.hosts);
    await observe("its sidecar freezes for 20 s, and the loss ends", true);
  } finally {
    await lab.end();
  }
  return {
    title: `Rates that a node receives, ${String(hosts)} hosts`,
    method:
      `Method: each phase lasts ${String(seconds)} s. The kernel counts all traffic, including Consul's. Each figure is that of the worst node.\n` +
      "Each node limits UDP to 100 packets/s with a burst of 20, and each source to 10 new flows/s with a burst of 5.\n" +
      "It bans a source with more than 32 new flows/s. The needed burst is the smallest with which a limit drops nothing.",
    columns: [
      { key: "phase", heading: "Phase" },
      { key: "nodes", heading: "Nodes" },
      { key: "packetsPerS", heading: "UDP packets/s" },
      { key: "packetBurst", heading: "Needed burst" },
      { key: "flowsPerS", heading: "New flows/s" },
      { key: "sourceFlowsPerS", heading: "From one source" },
      { key: "flowBurst", heading: "Needed burst" },
      { key: "dropped", heading: "Dropped" },
      { key: "found", heading: "Bad at the end" },
    ],
    rows,
  };
}

function worstOf(counts: readonly FirewallCounts[]): Report["rows"][number] {
  const highest = (of: (one: FirewallCounts) => number | undefined): number | null => {
    const value = Math.max(...counts.map((one) => of(one) ?? Infinity));
    return Number.isFinite(value) ? value : null;
  };
  return {
    packetsPerS: highest(({ peakPacketsPerS }) => peakPacketsPerS),
    packetBurst: highest(({ neededBurst }) => neededBurst.packets),
    flowsPerS: highest(({ peakFlowsPerS }) => peakFlowsPerS.ofAll),
    sourceFlowsPerS: highest(({ peakFlowsPerS }) => peakFlowsPerS.ofOneSource),
    flowBurst: highest(({ neededBurst }) => neededBurst.flows),
    dropped: highest(({ dropped }) => dropped.udpRate + dropped.flowRate + dropped.ban),
  };
}

await runBench(DEFAULTS, measure);
