import { Args } from "@oclif/core";
import { serializeProofFile } from "../../beacon/proofs/proof-file.js";
import { exportProofs } from "../../cli/proofs/run-logs.js";
import { StateCommand } from "../../cli/identity/state-command.js";
import { optionalOutputFlag } from "../../cli/command/flags/flags.js";
import { CommandError } from "../../cli/command/command-error.js";
import { sidecarFlags } from "../../cli/command/flags/sidecar-flags.js";
import { UNKNOWN_NAME_HINT, resolveWorkloadName } from "../../cli/sources/workload-id.js";
import { pluralize } from "../../cli/terminal/format-values.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

export default class ProofExport extends StateCommand {
  static override summary = "Save the run records of a workload that ran on this node.";
  static override description =
    "You can check the file on any machine with `proof verify`. " +
    "The file contains no secrets, because it includes only a hash of the Nomad job. " +
    "The command contacts the sidecar only to look up the ID for a workload name." +
    SIDECAR_TASK_HELP;
  static override examples = this.examplesWith("ibrl-0123456789abcdef0123 -o proof.json");
  static override enableJsonFlag = false; // The output is always JSON.
  static override args = {
    workload: Args.string({
      description: "Workload name, Nomad job ID, or at least 8 characters of an allocation ID.",
      required: true,
    }),
  };
  static override flags = { ...optionalOutputFlag, ...sidecarFlags };

  async run(): Promise<void> {
    const { args, flags } = await this.parse(ProofExport);
    const exported = async (workload: string) =>
      this.withStateDir(flags, (stateDir) => exportProofs(stateDir, workload));
    const { file, found } = await exported(args.workload).catch(async (error: unknown) => {
      if (!(error instanceof CommandError) || error.code !== "no-proof") throw error;
      const id = await resolveWorkloadName(args.workload, flags);
      if (id === undefined) throw new CommandError(error.code, `${error.message} ${UNKNOWN_NAME_HINT}`);
      return exported(id);
    });
    this.writeToFileOrStdout(
      serializeProofFile(file),
      flags.output,
      `the run records of ${pluralize(found.length, "allocation")}`,
    );
  }
}
