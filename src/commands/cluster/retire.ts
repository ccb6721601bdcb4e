import { Args } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { parseNodeName, TrustCommand } from "../../cli/command/trust-command.js";
import { retireNode } from "../../sidecar/view/retire-node.js";

export default class ClusterRetire extends TrustCommand {
  static override summary = "Stop reporting a node that is gone for good.";
  static override description =
    "The command removes a dead node from Consul's members, as `consul force-leave -prune` does, and deletes its last measurements. " +
    "It keeps the node's pinned key, traffic reports and incidents, so the node can return, and its bills stay. " +
    "It refuses a node that is alive.\n\n" +
    "If Consul has ACLs, the token needs the reader's policy, " +
    'operator = "write", and write access to ibrl/v1/nodes/ and ibrl/v1/incidents/.';
  static override examples = this.examplesWith("node-3");
  static override args = { node: Args.string({ description: "Name of the node in Consul.", required: true }) };

  async run() {
    const node = parseNodeName((await this.parse(ClusterRetire)).args.node);
    return this.withConsul(undefined, async (consul, datacenter) => {
      const outcome = await retireNode(consul, { node, datacenter });
      if (outcome === "other-datacenter")
        throw new UsageError(`Only an agent in ${datacenter} knows its members. Run the command there.`);
      if (outcome === "alive")
        throw new UsageError(
          `${node} is alive in Consul. To remove it, stop its sidecar, and run \`consul leave\` there.`,
        );
      if (outcome === "unknown")
        throw new CommandError(
          "unknown-node",
          `${node} is unknown, or retired already. \`hypercore cluster top\` lists the nodes.`,
        );
      this.log(`Retired ${node}. Its pinned key and its traffic reports are kept.`);
      return { schemaVersion: 1, datacenter, node };
    });
  }
}
