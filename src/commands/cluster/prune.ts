import { Flags, type Interfaces } from "@oclif/core";
import { UsageError } from "../../cli/command/failure.js";
import type { Pin } from "../../beacon/trust/pins.js";
import { pruneLocalPins, stateDirForPins } from "../../cli/trust/local-pins.js";
import { pinFlags } from "../../cli/trust/trust-command.js";
import { ConsulCommand } from "../../cli/sources/consul-command.js";
import { printable } from "../../cli/terminal/printable.js";
import { pluralize } from "../../cli/terminal/format-values.js";
import { removeExpiredUsage } from "../../features/traffic/bill/prune.js";
import {
  DEAD_AFTER_DAYS,
  MAX_NODES_PER_CLEANUP,
  removeDeadPins,
  removeDeadRecords,
} from "../../sidecar/watch/records/dead-records.js";

export default class ClusterPrune extends ConsulCommand {
  static override summary = "Delete the records of nodes that have left the cluster.";
  static override description =
    "The command deletes a node's data under ibrl/v1/nodes/ in Consul KV if the node is " +
    `not in Consul's catalog and its record expired more than ${DEAD_AFTER_DAYS} days ago. ` +
    `One run deletes the records of at most ${MAX_NODES_PER_CLEANUP} nodes. ` +
    "The node's pinned key is kept, so another machine cannot take over the node's name.\n\n" +
    "With --usage, the command deletes those nodes' traffic data from before last month. " +
    "That run also deletes old traffic reports that are already part of a monthly total.";
  static override examples = this.examplesWith("--dry-run", "", "--usage", "--pins", "--pins --only-here");
  static override flags = {
    "dry-run": Flags.boolean({ summary: "Show what would be deleted, without deleting it." }),
    pins: Flags.boolean({
      summary: "Instead, delete the pinned keys of nodes that have left and have no records, in KV and on this node.",
    }),
    usage: Flags.boolean({
      summary: "Instead, delete the expired traffic reports and monthly totals of nodes that have left.",
      exclusive: ["pins"],
    }),
    ...pinFlags,
  };

  async run() {
    const { flags } = await this.parse(ClusterPrune);
    const dryRun = flags["dry-run"];
    if (flags.pins) return this.#prunePins(flags, dryRun);
    if (flags["only-here"]) throw new UsageError("--only-here needs --pins");
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const remove = flags.usage ? removeExpiredUsage : removeDeadRecords;
      const what = flags.usage ? "expired traffic reports" : "records";
      const nodes = await remove(consul, { datacenter, nowMs: Date.now(), dryRun });
      const names = nodes.length === 0 ? "" : `: ${nodes.map(printable).join(", ")}`;
      this.log(`${dryRun ? "Would delete" : "Deleted"} the ${what} of ${pluralize(nodes.length, "node")}${names}`);
      return { schemaVersion: 1, datacenter, nodes, deleted: !dryRun };
    });
  }

  #prunePins(flags: Interfaces.InferredFlags<typeof pinFlags>, dryRun: boolean) {
    const isOnlyHere = flags["only-here"];
    const stateDir = stateDirForPins(flags["state-dir"], isOnlyHere);
    if (stateDir.note !== undefined) this.logToStderr(stateDir.note);
    const report = (count: number, place: string): void =>
      this.log(`${dryRun ? "Would delete" : "Deleted"} ${pluralize(count, "pinned key")} in ${place}`);
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const { removed, remaining } = await removeDeadPins(consul, { datacenter, dryRun: dryRun || isOnlyHere });
      if (!isOnlyHere) report(removed.length, "Consul KV");
      const isDead = (pin: Pin): boolean => pin.datacenter === datacenter && !remaining.has(pin.node);
      const localPins = pruneLocalPins(stateDir, isDead, dryRun);
      if (stateDir.hasState) report(localPins, stateDir.path);
      return { schemaVersion: 1, datacenter, nodes: isOnlyHere ? [] : removed, deleted: !dryRun, localPins };
    });
  }
}
