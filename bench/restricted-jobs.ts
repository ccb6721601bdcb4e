/** Measures in virtual time what `policy put --among` gains, and how new clients are ranked, on generated clusters. */
import { gainPercent } from "../test/harness/generated-clusters/costs.js";
import { playDeployments } from "../test/harness/generated-clusters/deployments.js";
import { FIRST_UNSEEN_SEED, type GeneratedCluster } from "../test/harness/generated-clusters/generate.js";
import { dividedCluster, grownCluster } from "../test/harness/generated-clusters/variants.js";
import { runBench } from "./report.js";

const KINDS: readonly [what: string, target: string, generate: (seed: number) => GeneratedCluster][] = [
  ["Jobs with a node class", "", (seed) => dividedCluster(seed, "nodeClass", false)],
  ["The same with --among", "≥ 85", (seed) => dividedCluster(seed, "nodeClass", true)],
  ["Jobs in the pool all", "", (seed) => dividedCluster(seed, "pool", false)],
  ["The same with --among", "≥ 85", (seed) => dividedCluster(seed, "pool", true)],
  ["A third of the clients have no reputation", "≥ 85", grownCluster],
];

await runBench({ clusters: 150, seed: FIRST_UNSEEN_SEED }, async (flags, signal) => {
  const rows = [];
  for (const [what, target, generate] of KINDS) {
    const outcomes = [];
    for (let seed = flags.seed; seed < flags.seed + flags.clusters; seed++) {
      signal.throwIfAborted();
      const outcome = await playDeployments(generate(seed));
      if (outcome.canGain) outcomes.push(outcome);
    }
    const costs = outcomes.map(({ alone, ranked, best }) => ({
      alone: alone.cost,
      ranked: ranked.cost,
      best: best.cost,
    }));
    const worse = outcomes.filter(({ isWorseThanAlone }) => isWorseThanAlone).length;
    rows.push({ what, clusters: outcomes.length, gain: gainPercent(costs), target, worse });
  }
  return {
    title: "Jobs that may use only some nodes, and new clients",
    method: `Simulated, from seed ${flags.seed}. A gain of 0 is Nomad alone, and 100 puts each allocation on the best allowed node with room.`,
    columns: [
      { key: "what", heading: "what" },
      { key: "clusters", heading: "clusters" },
      { key: "gain", heading: "gain, %", digits: 1 },
      { key: "target", heading: "target" },
      { key: "worse", heading: "clusters worse than with Nomad alone" },
    ],
    rows,
  };
});
