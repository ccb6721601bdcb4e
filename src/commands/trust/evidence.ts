import { Args } from "@oclif/core";
import { EXIT } from "../../cli/command/failure.js";
import { StateCommand } from "../../cli/identity/state-command.js";
import { isSameNodeName } from "../../cli/sources/choose-nodes.js";
import { EVIDENCE_FILE, readEvidence } from "../../sidecar/disk/evidence-file.js";
import { evidenceListDocument, evidenceText } from "../../cli/trust/evidence.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

export default class TrustEvidence extends StateCommand {
  static override summary = "Show conflicting signed records that this node's sidecar has stored.";
  static override description =
    "The command reads the state directory of this node's sidecar, which can be running or stopped. " +
    "With --json, the output contains the original records, which anyone can verify. " +
    "docs/explain/trust.md explains the kinds of conflicts.\n\n" +
    "The exit code is 3 if a stored conflict fails verification." +
    SIDECAR_TASK_HELP;
  static override examples = this.examplesWith("", "node-2 --json");
  static override args = { node: Args.string({ description: "Consul node name. Default: all nodes." }) };

  async run() {
    const { args, flags } = await this.parse(TrustEvidence);
    const kept = this.withStateDir(flags, readEvidence, EVIDENCE_FILE).filter(
      ({ node }) => args.node === undefined || isSameNodeName(node, args.node),
    );
    const document = evidenceListDocument(kept);
    if (document.evidence.some(({ verified }) => !verified)) process.exitCode = EXIT.verification;
    return this.show(document, evidenceText);
  }
}
