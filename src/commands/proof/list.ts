import { readRunLogs } from "../../cli/proofs/run-logs.js";
import { StateCommand } from "../../cli/identity/state-command.js";
import { proofListDocument, proofListText } from "../../cli/proofs/proofs.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";

export default class ProofList extends StateCommand {
  static override summary = "List the run records of this node's Nomad allocations.";
  static override description =
    "A run record is a node's signed log of one Nomad allocation. " +
    "The command reads the state directory of this node's sidecar, which can be running or stopped. " +
    "docs/reference/run-records.md explains what is recorded and for how long." +
    SIDECAR_TASK_HELP;
  static override examples = this.examplesWith("", "--json");

  async run() {
    const { flags } = await this.parse(ProofList);
    return this.show(proofListDocument(this.withStateDir(flags, readRunLogs)), (document) =>
      proofListText(document, stdoutTableOptions()),
    );
  }
}
