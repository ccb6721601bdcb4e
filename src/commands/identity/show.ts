import { StateCommand } from "../../cli/identity/state-command.js";
import { readOwnIdentity } from "../../cli/identity/own-identity.js";
import { identityDocument, identityText } from "../../cli/identity/identity-view.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

export default class IdentityShow extends StateCommand {
  static override summary = "Show this node's public key and the node names that it signs for.";
  static override description =
    "The command reads the state directory of this node's sidecar, which can be running or stopped. " +
    "If the sidecar runs as a service, use sudo. The private key is never printed." +
    SIDECAR_TASK_HELP;
  static override examples = [
    "<%= config.bin %> identity show",
    "$ sudo <%= config.bin %> identity show",
    "<%= config.bin %> identity show --json",
  ];

  async run() {
    const { flags } = await this.parse(IdentityShow);
    return this.show(identityDocument(this.withStateDir(flags, readOwnIdentity)), identityText);
  }
}
