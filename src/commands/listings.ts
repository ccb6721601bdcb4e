/**
 * The entry point for the commands that list nodes, which people run most often. They have a bundle of their own
 * (scripts/bundle.mjs), because loading all other commands would take longer than listing a small cluster.
 */
import { runProgram as runWith } from "../cli/program.js";
import ClusterLinks from "./cluster/links.js";
import ClusterList from "./cluster/list.js";
import ClusterMetrics from "./cluster/metrics.js";

// oclif finds each command under the export with its name. bin/run.js names the same commands.
export const links = { "cluster:links": ClusterLinks };
export const list = { "cluster:list": ClusterList };
export const metrics = { "cluster:metrics": ClusterMetrics };

export function runProgram(argv: string[], root: string): Promise<void> {
  return runWith(argv, root, { target: "./dist/program/js/listings.cjs", identifier: argv[1] ?? "" });
}
