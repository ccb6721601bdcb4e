import { FILTER_HELP } from "../../cli/flags/choose-nodes.js";
import { nodesArgument } from "../../cli/flags/flags.js";
import { ReadingCommand } from "../../cli/command/reading-command.js";
import { trustTable, trustListDocument } from "../../cli/views/trust/trust-list.js";

export default class TrustList extends ReadingCommand {
  static override summary = "Show the trust state of each node, and why.";
  static override description =
    "By default, shows how the sidecar judges the nodes. With --consul, this command judges them itself and does not know earlier keys. docs/reference/trust-states.md explains the states.\n\n" +
    FILTER_HELP;
  static override examples = this.usedWith(
    "",
    "--filter trust=pin-conflict",
    "--consul --trust-mode allow-list --operator-key operator.pem.pub --strict",
  );
  static override args = nodesArgument.args;
  static override flags = nodesArgument.flags;

  async run() {
    const { flags } = await this.parse(TrustList);
    return this.present(flags, { text: trustTable, document: trustListDocument });
  }
}
