/**
 * Counts the harmful writes and the needless holds in generated histories of jobs, on a real server of Nomad 1.11.3.
 * With --checkout, it tests the rule of another release, which is built in that directory.
 */
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { connectNomad } from "../src/agents/nomad/connect.js";
import { generateHistory, HISTORIES_PER_SERVER, ROUNDS } from "../test/harness/job-histories/generate.js";
import { playHistories } from "../test/harness/job-histories/play.js";
import { runBench } from "./report.js";

async function connectOf(checkout: string): Promise<typeof connectNomad> {
  if (checkout === "") return connectNomad;
  return (await import(pathToFileURL(resolve(checkout, "dist/agents/nomad/connect.js")).href)).connectNomad;
}

await runBench({ first: 0, histories: 600, checkout: "" }, async ({ first, histories, checkout }, signal) => {
  const connect = await connectOf(checkout);
  const rows = [];
  for (let seed = first; seed < first + histories; seed += HISTORIES_PER_SERVER) {
    const length = Math.min(HISTORIES_PER_SERVER, first + histories - seed);
    const played = Array.from({ length }, (_, i) => generateHistory(seed + i, ROUNDS));
    const { writes, harms, needlessHolds, needlessReverts } = await playHistories(played, connect, signal);
    for (const [name, finding] of [...harms, ...needlessHolds, ...needlessReverts]) console.error(name, finding);
    const counts = { writes, harms: harms.size, holds: needlessHolds.size, reverts: needlessReverts.size };
    rows.push({ seeds: `${seed} to ${seed + length - 1}`, ...counts });
  }
  return {
    title: `${histories} histories of ${ROUNDS} events, on the rule of ${checkout || "this checkout"}`,
    method:
      "Method: after each event, every client that is not held gets a new rank. A history ends at its first harm.",
    columns: [
      { key: "seeds", heading: "Seeds" },
      { key: "writes", heading: "Writes" },
      { key: "harms", heading: "Jobs harmed" },
      { key: "holds", heading: "Held needlessly" },
      { key: "reverts", heading: "Told to revert needlessly" },
    ],
    rows,
  };
});
