import { Args } from "@oclif/core";
import { proofFileText } from "../../beacon/proofs/proof-file.js";
import { exportProofs } from "../../cli/local/kept-proofs.js";
import { StateCommand } from "../../cli/command/state-command.js";
import { saveFlag } from "../../cli/flags/flags.js";
import { counted } from "../../cli/terminal/wording.js";

export default class ProofExport extends StateCommand {
  static override summary = "Save the run records of a workload that ran on this node.";
  static override description =
    "`proof verify` checks the file on any machine. The file contains no secrets: of the Nomad job only a hash.";
  static override examples = this.usedWith("ibrl-0123456789abcdef0123 -o proof.json");
  static override enableJsonFlag = false; // what it writes is JSON
  static override args = {
    workload: Args.string({
      description: "Nomad job ID, or at least 8 characters of an allocation ID.",
      required: true,
    }),
  };
  static override flags = saveFlag;

  async run(): Promise<void> {
    const { args, flags } = await this.parse(ProofExport);
    const { file, found } = this.withFolder(flags, (stateDir) => exportProofs(stateDir, args.workload));
    this.save(proofFileText(file), flags.output, `the run records of ${counted(found.length, "allocation")}`);
  }
}
