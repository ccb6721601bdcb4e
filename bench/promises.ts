/**
 * Measures placement decisions per second, for workloads with and without a bandwidth reservation. It runs the
 * sidecar's own selection code against an in-memory Consul KV.
 */
import { KvStore } from "../test/harness/kv-store.js";
import { fullView } from "../test/harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../test/harness/records.js";
import { selectionIn, selectionOf } from "../test/harness/selection.js";
import { median, range, type Report, runBench } from "./report.js";

const SIZES = [5, 100];
const LIMITS = { bandwidthLimitKbit: 4_000_000_000, bandwidthUsedKbit: 0 };

await runBench({ rounds: 9, decisions: 200 }, async ({ rounds, decisions }, signal): Promise<Report> => {
  const budget = { signal, leftMs: () => 60_000 };
  const rows: Report["rows"][number][] = [];
  for (const size of SIZES) {
    const nodes = Array.from({ length: size }, (_, i) => {
      const [name, key] = [`node-${String(i + 1)}`, i + 1];
      return fullView({
        name,
        key,
        beacon: { capabilities: ["docker"], ...LIMITS },
        view: {
          state: verifiedState({ node: name, nomadNodeId: `client-${String(key)}`, workloads: [] }, identity(key)),
        },
      });
    });
    const perSecond = async (promisedKbit: number): Promise<number> => {
      let nowMs = NOW_MS;
      // Each reading advances the clock by 100 ms, so that earlier reservations expire as at ten decisions a second.
      const selection = selectionIn({
        nodes,
        kv: new KvStore(),
        clock: { nowMs: () => (nowMs += 100), monoMs: () => nowMs },
      });
      const beganMs = performance.now();
      for (let i = 0; i < decisions; i++)
        await selection.select(selectionOf(`job-${String(i)}`, { promisedKbit, cpuMhz: 1, memoryMb: 1 }), budget);
      return (1_000 * decisions) / (performance.now() - beganMs);
    };
    await perSecond(0);
    const [without, with_] = [[] as number[], [] as number[]];
    for (let round = 0; round < rounds; round++) {
      without.push(await perSecond(0));
      with_.push(await perSecond(1_000));
    }
    rows.push({
      nodes: size,
      without: median(without),
      with: median(with_),
      ratio: median(with_.map((value, i) => value / (without[i] ?? NaN))),
      spread: range(
        with_.map((value, i) => value / (without[i] ?? NaN)),
        2,
      ),
    });
  }
  return {
    title: "Decisions with promises of bandwidth",
    method: `Method: ${String(decisions)} placements one after the other, ${String(rounds)} rounds in turns, in this process: choice, signature and reservation, without Nomad and the network.`,
    columns: [
      { key: "nodes", heading: "Nodes" },
      { key: "without", heading: "Without, a second" },
      { key: "with", heading: "With" },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "spread", heading: "Min–max" },
    ],
    rows,
  };
});
