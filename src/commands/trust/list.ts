import { FILTER_HELP } from "../../cli/sources/choose-nodes.js";
import { nodesArgument } from "../../cli/listings/listing-flags.js";
import { ReadingCommand } from "../../cli/listings/reading-command.js";
import { trustTable, trustListDocument } from "../../cli/trust/trust-list.js";

export default class TrustList extends ReadingCommand {
  static override summary = "Show each node's trust state and the reason for it.";
  static override description =
    "On a workstation, the command checks each node's key against the pinned key in Consul KV. " +
    "On a node, the command shows the trust states of the local sidecar, which also remembers earlier keys. " +
    "docs/reference/trust-states.md explains the states.\n\n" +
    `${FILTER_HELP}`;
  static override examples = this.examplesWith(
    "",
    "--filter trust=pin-conflict",
    "--consul --trust-mode allow-list --operator-key operator.pem.pub --strict",
  );
  static override args = nodesArgument.args;
  static override flags = nodesArgument.flags;

  async run() {
    const { flags } = await this.parse(TrustList);
    return this.readAndPrint(flags, { text: trustTable, document: trustListDocument });
  }
}
