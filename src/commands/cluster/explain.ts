import { Args, Flags } from "@oclif/core";
import { findAndReplayDecision, NotPlacedError } from "../../cli/placement/decisions/stored-decision.js";
import { type SourceFlags, sourceFlags } from "../../cli/command/flags/flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { type PlacementSource, withPlacementSource } from "../../cli/sources/placement-source.js";
import { readNodes } from "../../cli/sources/source.js";
import { explanationText, decisionDocument, decisionDetailsText } from "../../cli/placement/decisions/decision-view.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { UsageError } from "../../cli/command/failure.js";
import { onlyNomadNote, withNeededAccess } from "../../cli/placement/jobs/explain-access.js";
import { type ExplainContext, explainJobs } from "../../cli/placement/jobs/explain-jobs.js";
import { findRankedJob, listRankedJobs } from "../../cli/placement/jobs/ranked-job.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { printable } from "../../cli/terminal/printable.js";
import { printNote, printWarning } from "../../cli/terminal/wrap.js";
import { jobDocument, jobExplanationText } from "../../cli/placement/jobs/job-explanation.js";
import { jobOverviewText } from "../../cli/placement/jobs/job-overview.js";
import { clusterFactsOf } from "../../features/steering/explain/job-reader.js";

interface JobQuery {
  name: string | undefined;
  namespace: string | undefined;
  /** Why the name is not that of a decision or a workload. */
  notPlaced?: string | undefined;
  /** Why only Nomad is read. */
  note?: string;
}

export default class ClusterExplain extends PlainCommand {
  static override summary = "Show how well all jobs are placed, or explain one.";
  static override description =
    "Without an argument, the command shows a table of all service jobs at NOMAD_ADDR, and of other jobs that use a policy. " +
    "Each row says where a group runs, whether that is even, and what IBRL does about it. " +
    "The rows that need a person come first, and the remedies follow the table. " +
    "If IBRL is not installed, the command needs only Nomad.\n\n" +
    "For one job, the output adds each allocation's node, zone and rank, the better nodes that the job may use, " +
    "and warnings about the job file.\n\n" +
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
    decision: Args.string({ description: "JOB or NAMESPACE/JOB, a decision ID, or the ID or name of a workload." }),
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
    const { decision: name } = args;
    const { namespace } = flags;
    let hasReadCluster = false;
    try {
      return await withPlacementSource(flags, async (source) => {
        const nodes = await readNodes(source);
        hasReadCluster = true;
        let notPlaced: string | undefined;
        try {
          if (name !== undefined && namespace === undefined)
            return await this.#explainDecision(name, source, nodes, flags.verbose);
        } catch (error) {
          if (!(error instanceof NotPlacedError)) throw error;
          notPlaced = error.message;
        }
        const documents = await source.stored.eligibility();
        const context = { source, nodes, documents, sourceArguments: sourceArgumentsOf(flags, this.argv) };
        return this.#explainJobs({ name, namespace, notPlaced }, context);
      });
    } catch (error) {
      const isSourceNamed = sourceArgumentsOf(flags, this.argv).length > 0;
      const note = hasReadCluster || isSourceNamed ? undefined : onlyNomadNote(error, ClusterExplain);
      const failure = withNeededAccess(error, ClusterExplain);
      if (note === undefined) throw failure;
      const context = { source: undefined, nodes: [], documents: [], sourceArguments: [] };
      return this.#explainJobs({ name, namespace, note }, context).catch((nomadError: unknown) => {
        // Without that variable, Nomad's default address was only a guess.
        throw process.env["NOMAD_ADDR"] ? nomadError : failure;
      });
    }
  }

  /** Explains the named job, or else all jobs. */
  async #explainJobs({ name, namespace, notPlaced, note }: JobQuery, context: ExplainContext) {
    const from = { endpoint: context.source?.endpoint, facts: clusterFactsOf(context.nodes, context.documents) };
    const job = name === undefined ? undefined : await findRankedJob(name, namespace, from);
    if (typeof job === "string")
      throw new UsageError(
        [`${notPlaced ?? `Cannot explain ${JSON.stringify(name)}`}.`, job, note ?? []].flat().join("\n"),
      );
    const read = job ? { jobs: [job], warnings: [], loadNote: undefined } : await listRankedJobs(from, namespace);
    const { jobs, warnings: ofCluster } = await explainJobs(read.jobs, context);
    const warnings = [...read.warnings, ...ofCluster];
    for (const warning of warnings) printWarning(warning);
    if (note !== undefined) printNote(note.split("\n").map(printable).join("\n"));
    const options = stdoutTableOptions();
    const [named] = job ? jobs : [];
    this.log(named ? jobExplanationText(named, options) : jobOverviewText(jobs, options, read.loadNote));
    const document = named ? jobDocument(named) : { jobs: jobs.map(jobDocument), loadNote: read.loadNote ?? null };
    return { schemaVersion: 1, ...document, warnings: warnings.concat(note ?? []) };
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
