import { Args, Flags } from "@oclif/core";
import { findAndReplayDecision, NotPlacedError } from "../../cli/placement/decisions/stored-decision.js";
import { type SourceFlags, sourceFlags } from "../../cli/command/flags/flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { type PlacementSource, withPlacementSource } from "../../cli/sources/placement-source.js";
import { readNodes } from "../../cli/sources/source.js";
import { explanationText, decisionDocument, decisionDetailsText } from "../../cli/placement/decisions/decision-view.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { UsageError } from "../../cli/command/failure.js";
import { withNeededAccess } from "../../cli/placement/jobs/explain-access.js";
import { type ExplainContext, explainJobs } from "../../cli/placement/jobs/explain-jobs.js";
import { findRankedJob, listRankedJobs } from "../../cli/placement/jobs/ranked-job.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { printWarning } from "../../cli/terminal/wrap.js";
import { jobDocument, jobExplanationText } from "../../cli/placement/jobs/job-explanation.js";
import { jobOverviewText } from "../../cli/placement/jobs/job-overview.js";
import type { RankedJob } from "../../features/steering/explain/ranked-job.js";

export default class ClusterExplain extends PlainCommand {
  static override summary = "Explain why a job or a workload runs on its nodes.";
  static override description =
    "For a Nomad job with the blocks of `policy render`, the output shows each allocation's node and rank. " +
    "The output also names the better nodes that the job may use, and says if the blocks are outdated. " +
    "For any service job, it says what is uneven, and whether IBRL will rebalance it. " +
    "On a workstation, the command reads the job from NOMAD_ADDR.\n\n" +
    "Without an argument, the command reads all jobs from NOMAD_ADDR, and lists those that have the blocks or `ibrl_rebalance`. " +
    "That list also warns of other jobs that a move would restart.\n\n" +
    "For a spawned workload, the output shows why the other nodes were not chosen. " +
    "The command verifies the decision's signature, and recomputes the decision from the inputs that are " +
    "stored with it. `policy replay` accepts the output of --json.\n\n" +
    "The exit code is 1 if the decision fails verification, or if the recomputed result is different.";
  static override examples = this.examplesWith(
    "",
    "api --namespace shop",
    "3f2a6c0e91d84b7795e0c1a2b3d4e5f6",
    "ibrl-82f3e9c695dc6b8d1b11",
    "3f2a6c0e91d84b7795e0c1a2b3d4e5f6 --consul --json",
  );
  static override args = {
    decision: Args.string({ description: "Nomad job ID, decision ID, or the ID or name of a workload." }),
  };
  static override flags = {
    ...sourceFlags,
    namespace: Flags.string({
      summary: "Nomad namespace of the job. Default: NOMAD_NAMESPACE, or else default. Without an argument: all.",
      helpValue: "NAME",
    }),
    verbose: Flags.boolean({ summary: "Show the rules, scores and input records of each node." }),
  };
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { args, flags } = await this.parse(ClusterExplain);
    return withPlacementSource(flags, async (source) => {
      const nodes = await readNodes(source);
      const context = { source, nodes, sourceArguments: sourceArgumentsOf(flags, this.argv) };
      if (args.decision === undefined) {
        const overview = await this.#explainJobs(await listRankedJobs(source, flags.namespace), context);
        this.log(jobOverviewText(overview.jobs, stdoutTableOptions()));
        return { schemaVersion: 1, ...overview, jobs: overview.jobs.map(jobDocument) };
      }
      let notPlaced = `Cannot explain ${JSON.stringify(args.decision)}`;
      try {
        if (flags.namespace === undefined)
          return await this.#explainDecision(args.decision, source, nodes, flags.verbose);
      } catch (error) {
        if (!(error instanceof NotPlacedError)) throw error;
        notPlaced = error.message;
      }
      const job = await findRankedJob(args.decision, flags.namespace, source);
      if (typeof job === "string") throw new UsageError(`${notPlaced}.\n${job}`);
      const { jobs, warnings } = await this.#explainJobs([job], context);
      for (const explanation of jobs) this.log(jobExplanationText(explanation, stdoutTableOptions()));
      return { schemaVersion: 1, ...jobs.map(jobDocument)[0], warnings };
    }).catch((error: unknown) => {
      throw withNeededAccess(error, ClusterExplain);
    });
  }

  async #explainJobs(jobs: readonly RankedJob[], context: ExplainContext) {
    const explained = await explainJobs(jobs, context);
    for (const warning of explained.warnings) printWarning(warning);
    return explained;
  }

  #explainDecision(id: string, source: PlacementSource, nodes: readonly NodeView[], isVerbose: boolean) {
    return findAndReplayDecision(id, source, nodes, (found, replayed, signer) => {
      const { kept, workload = null } = found;
      this.log(isVerbose ? decisionDetailsText(kept, replayed, signer) : explanationText(found, replayed, signer));
      if (replayed.ok && !replayed.same) process.exitCode = 1;
      return { ...decisionDocument(kept, replayed, signer), workload };
    });
  }
}

/**
 * Returns the flags that choose the cluster, for the commands that the output suggests. A typed default stays, because a
 * workstation reads Consul without it.
 */
function sourceArgumentsOf(flags: SourceFlags, argv: readonly string[]): string[] {
  const given = (["datacenter", "grpc-addr", "tls-ca", "tls-cert", "tls-key", "tls-server-name"] as const).filter(
    (name) => flags[name] !== sourceFlags[name].default || argv.some((word) => word.startsWith(`--${name}`)),
  );
  return [...(flags.consul ? ["--consul"] : []), ...given.map((name) => `--${name}=${flags[name]}`)];
}
