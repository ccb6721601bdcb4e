/** Counts the job files in a directory that can be rebalanced without an edit. A real Nomad server parses them. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { decodeMovableJob, type MovableJob } from "../src/agents/nomad/steering/jobs.js";
import { NO_SELECTION, withSelection } from "../src/agents/nomad/steering/selection.js";
import { groupByKey } from "../src/base/group-by.js";
import { DependentJobs } from "../src/features/steering/moves/dependent-jobs.js";
import { reasonNotToRebalance } from "../src/features/steering/planner/jobs/movable-groups.js";
import { systemClock } from "../src/runtime/clock.js";
import { type LoneServer, withLoneServer } from "../test/harness/job-histories/lone-server.js";
import { runBench } from "./report.js";

/** Returns the first reason that keeps a group of two or more in place, if the job is alone in its cluster. */
async function outcomeOf(parsed: MovableJob, entry: string): Promise<string> {
  const job = withSelection(parsed, { ...NO_SELECTION, include: [entry] });
  const alone = { runningJobs: async () => [], job: async () => job };
  const dependents = new DependentJobs({ nomad: alone, clock: systemClock });
  for (const [name, group] of job.groups) {
    if (group.count < 2) continue;
    const obstacle = reasonNotToRebalance(job, group, true) ?? (await dependents.obstacles(job, name))[0];
    if (obstacle !== undefined) return obstacle.code;
    if (group.selection !== "selected") return group.selection;
  }
  return "moves";
}

async function judgeFiles(directory: string, { api }: LoneServer) {
  const results = [];
  for (const file of readdirSync(directory)) {
    const JobHCL = readFileSync(join(directory, file), "utf8");
    const job = decodeMovableJob(await api("jobs/parse", { JobHCL, Canonicalize: true }));
    const entries = { name: `${job.namespace}/${job.jobId}`, namespace: job.namespace };
    for (const [by, entry] of Object.entries(entries)) results.push({ by, outcome: await outcomeOf(job, entry) });
  }
  return results;
}

await runBench({ directory: "." }, async ({ directory }) => {
  const results = await withLoneServer((server) => judgeFiles(directory, server));
  const countOf = (all: typeof results, way: string) => all.filter(({ by }) => by === way).length;
  return {
    title: `The job files in ${directory}`,
    method:
      "Method: the leader's rules judge each group of two or more, for a token that may mark instances in Consul.",
    columns: [
      { key: "outcome", heading: "Outcome" },
      { key: "name", heading: "Jobs, if selected by name" },
      { key: "namespace", heading: "By namespace" },
    ],
    rows: [...groupByKey(results, ({ outcome }) => outcome)].map(([outcome, all]) => ({
      outcome,
      name: countOf(all, "name"),
      namespace: countOf(all, "namespace"),
    })),
  };
});
