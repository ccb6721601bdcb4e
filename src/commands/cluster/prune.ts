import { Flags } from "@oclif/core";
import { consulFlags, TrustCommand } from "../../cli/command/trust-command.js";
import { printable } from "../../cli/terminal/printable.js";
import { pluralize } from "../../cli/terminal/format-values.js";
import { DEAD_AFTER_DAYS, MAX_NODES_PER_CLEANUP, removeDeadRecords } from "../../sidecar/watch/records/dead-records.js";

export default class ClusterPrune extends TrustCommand {
  static override summary = "Delete the records of nodes that have left the cluster.";
  static override description =
    `The command deletes a node's data under ibrl/v1/nodes/ in Consul KV if the node is not in Consul's catalog and its record expired more than ${DEAD_AFTER_DAYS} days ago. ` +
    `One run deletes the records of at most ${MAX_NODES_PER_CLEANUP} nodes. ` +
    "Pinned keys are kept, so another machine cannot take over a node's name.";
  static override examples = this.examplesWith("--dry-run", "");
  static override flags = {
    "dry-run": Flags.boolean({ summary: "Show what would be deleted, without deleting it." }),
    ...consulFlags,
  };

  async run() {
    const { flags } = await this.parse(ClusterPrune);
    const dryRun = flags["dry-run"];
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const nodes = await removeDeadRecords(consul, { datacenter, nowMs: Date.now(), dryRun });
      const names = nodes.length === 0 ? "" : `: ${nodes.map(printable).join(", ")}`;
      this.log(`${dryRun ? "Would delete" : "Deleted"} the records of ${pluralize(nodes.length, "node")}${names}`);
      return { schemaVersion: 1, datacenter, nodes, deleted: !dryRun };
    });
  }
}
