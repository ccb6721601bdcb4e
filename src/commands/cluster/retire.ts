import { Args } from "@oclif/core";
import { AgentError } from "../../agents/agent-error.js";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { parseNodeName } from "../../cli/trust/trust-command.js";
import { ConsulCommand } from "../../cli/sources/consul-command.js";
import { retireNode } from "../../sidecar/view/retire-node.js";
import { consulNameOf } from "../../cli/sources/nomad-names.js";

/** The operator's policy lacks these rules on purpose: they also allow removing Raft peers and any node's records. */
const TOKEN_ADVICE =
  "If Consul has ACLs, use a management token. Another token needs the reader's policy, " +
  'operator = "write", and write access to ibrl/v1/nodes/ and ibrl/v1/incidents/.';

export default class ClusterRetire extends ConsulCommand {
  static override summary = "Stop reporting a node that is gone for good.";
  static override description =
    "The command removes a dead node from Consul's members, as `consul force-leave -prune` does. " +
    "The command also deletes the node's last measurements. " +
    "The node's pinned key, traffic reports and incidents are kept, so the node can return. " +
    "A node that is alive cannot be retired.\n\n" +
    "If Consul has ACLs, use a management token. " +
    'Any other token needs the role `reader`, operator = "write", and write access to ibrl/v1/nodes/ and ' +
    "ibrl/v1/incidents/.";
  static override examples = this.examplesWith("node-3");
  static override args = { node: Args.string({ description: "Node name in Consul or Nomad.", required: true }) };

  async run() {
    const given = parseNodeName((await this.parse(ClusterRetire)).args.node);
    return this.withConsul(undefined, async (consul, datacenter) => {
      const isKnown = (await consul.members()).some(({ name }) => name === given);
      const node = isKnown ? given : parseNodeName(await consulNameOf(given));
      const outcome = await retireNode(consul, { node, datacenter }).catch((error: unknown) => {
        const isDenied = error instanceof AgentError && error.code === "permission";
        throw isDenied ? new CommandError(error.code, `${error.message}\n${TOKEN_ADVICE}`) : error;
      });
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
      const servers = (await consul.members()).filter(({ serverId, status }) => serverId && status === "alive");
      if (servers.length === 2) this.log("Consul has only two servers, so one more failure stops it. Add a third.");
      return { schemaVersion: 1, datacenter, node };
    });
  }
}
