import { Args, Flags } from "@oclif/core";
import { findAndReplayDecision } from "../../cli/sources/stored-decision.js";
import { sourceFlags } from "../../cli/flags/flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { readNodes } from "../../cli/sources/source.js";
import { explanationText, decisionDocument, decisionDetailsText } from "../../cli/views/work/stored-decision.js";

export default class ClusterExplain extends PlainCommand {
  static override summary = "Explain why a workload runs on its node.";
  static override description =
    "The output also shows why the other nodes were not chosen. " +
    "The command verifies the decision's signature, and recomputes the decision from the inputs that are stored with it. " +
    "`policy replay` accepts the output of --json.\n\n" +
    "The exit code is 1 if the decision fails verification, or if the recomputed result is different.";
  static override examples = this.examplesWith(
    "3f2a6c0e91d84b7795e0c1a2b3d4e5f6",
    "ibrl-82f3e9c695dc6b8d1b11",
    "3f2a6c0e91d84b7795e0c1a2b3d4e5f6 --consul --json",
  );
  static override args = {
    decision: Args.string({
      description: "Decision ID, or the ID or name of a workload.",
      required: true,
    }),
  };
  static override flags = {
    ...sourceFlags,
    verbose: Flags.boolean({ summary: "Show the rules, scores and input records of each node." }),
  };

  async run() {
    const { args, flags } = await this.parse(ClusterExplain);
    return withPlacementSource(flags, async (source) =>
      findAndReplayDecision(args.decision, source, await readNodes(source), (found, replayed, signer) => {
        const { kept, workload = null } = found;
        this.log(
          flags.verbose ? decisionDetailsText(kept, replayed, signer) : explanationText(found, replayed, signer),
        );
        if (replayed.ok && !replayed.same) process.exitCode = 1;
        return { ...decisionDocument(kept, replayed, signer), workload };
      }),
    );
  }
}
