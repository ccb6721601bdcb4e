/** Words the commands that give a task group the right blocks, and ranks of the nodes that it may use. It is pure. */
import { quoteForShell } from "../../../base/text/shell-word.js";
import { matchesPattern } from "../ranks/policies/ranked-names.js";
import { policyOfAttribute } from "../ranks/rank.js";
import type { GroupRanking, Mismatch } from "./allowed-nodes.js";
import { jobArguments } from "./group-notes.js";

export interface FixContext {
  /** The policies and patterns of the leader's --nomad-policies. */
  rankedNames: readonly string[];
  /** With these arguments, another command reaches the cluster in the same way as this one. */
  sourceArguments: readonly string[];
}

const MAX_NAME_LENGTH = 64;

/** Returns the command that prints the group's blocks for the policy `name`, with or without those of `--spread`. */
export function renderCommand(
  { group, policy, maySpread }: GroupRanking,
  { name = policy, spread }: { name?: string; spread: boolean },
  context: FixContext,
): string {
  const isHard = group.requirements.some(({ constraint }) => policyOfAttribute(constraint?.attribute ?? "") === policy);
  const spreadFlags = spread ? ["--spread"] : maySpread ? ["--no-spread"] : [];
  // A single allocation has weights of its own, and cannot be spread.
  const shape = group.count === 1 ? ["--count", "1"] : spreadFlags;
  return commandLine(["policy", "render", name, ...shape, ...(isHard ? ["--hard"] : [])], context);
}

/** Returns sentences, and commands that are indented by two spaces. */
export function fixLines(
  { selectors }: Mismatch,
  ranking: GroupRanking,
  spread: boolean,
  context: FixContext,
): string[] {
  const { job, group, policy } = ranking;
  if (!ranking.isCopyable)
    return ["To rank only the job's nodes, `hypercore policy put ... --among` needs a policy file of version 2."];
  if (selectors === undefined)
    return [
      "To steer the job, give its nodes a common class or meta value, " +
        "and add a constraint on that value, with the operator `=`.",
      "Then run this command again to see the remaining steps.",
    ];
  const name = nameFor(policy, selectors);
  const among = selectors.flatMap((selector) => ["--among", selector]);
  const isRanked = context.rankedNames.some((entry) => entry === name || matchesPattern(entry, name));
  // By default, the command asks what to do after an error, and so refuses to run in a script.
  const restart = `nomad job restart -reschedule -on-error=fail -group=${quoteForShell(group.name)} ${jobArguments(job)}`;
  return [
    ...(isRanked
      ? []
      : [
          "First add the pattern * to --nomad-policies on each controller, " +
            "and on each sidecar with --enable-placement.",
        ]),
    "To rank the nodes that the job may use, run:",
    `  ${commandLine(["policy", "put", name, "--like", policy, ...among], context)}`,
    `  ${renderCommand(ranking, { name, spread }, context)}`,
    `In the job file, replace the affinity and spread blocks for ${policy} with that output, and run the job.`,
    ...(group.reasonNotToFollow === undefined
      ? []
      : ["To move the allocations that are already running:", `  ${restart}`]),
  ];
}

function commandLine(words: readonly string[], { sourceArguments }: FixContext): string {
  return `hypercore ${[...words, ...sourceArguments].map(quoteForShell).join(" ")}`;
}

/** Jobs with the same limits get the same name, such as cost-optimized-class-compute, and so share one policy. */
function nameFor(policy: string, selectors: readonly string[]): string {
  const parts = selectors.map((selector) => selector.replace(/^[^=]*\./, "").replace("!=", "-not-"));
  return [policy, ...parts.map((part) => part.replace(/[^A-Za-z0-9]+/g, "-"))].join("-").slice(0, MAX_NAME_LENGTH);
}
