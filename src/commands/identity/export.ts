import { StateCommand } from "../../cli/identity/state-command.js";
import { readOwnIdentity } from "../../cli/identity/own-identity.js";
import { publicKeyFormats } from "../../cli/identity/identity-view.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

export default class IdentityExport extends StateCommand {
  static override summary = "Print this node's public key (PEM).";
  static override description =
    "Use the public key to build an allow-list or to compare keys. " +
    "With --json, the command prints the key in all formats. The private key is never printed." +
    SIDECAR_TASK_HELP;
  static override examples = [
    "<%= config.bin %> identity export > node-1.pub.pem",
    "<%= config.bin %> identity export --json",
  ];

  async run() {
    const { flags } = await this.parse(IdentityExport);
    const forms = publicKeyFormats(this.withStateDir(flags, readOwnIdentity).publicKey);
    this.logUnwrapped(forms.pem.trimEnd());
    return { schemaVersion: 1, ...forms };
  }
}
