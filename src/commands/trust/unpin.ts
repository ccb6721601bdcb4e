import { Args } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { deletePin } from "../../cli/trust/trust-records.js";
import { parseNodeName, pinFlags, TrustCommand } from "../../cli/trust/trust-command.js";
import { changeLocalPin } from "../../cli/trust/local-pins.js";

export default class TrustUnpin extends TrustCommand {
  static override summary = "Delete a node's pinned key, in Consul KV and on this node.";
  static override description =
    "The next key that the node publishes is then trusted. " +
    "Use this command for a node that was removed or has lost its key. " +
    "The other nodes still have the old pinned key. " +
    "Run this command with --only-here on each of them, or use an allow-list.";
  static override examples = this.examplesWith("node-3", "node-3 --only-here");
  static override args = { node: Args.string({ required: true, description: "Consul node name." }) };
  static override flags = pinFlags;

  async run() {
    const { args, flags } = await this.parse(TrustUnpin);
    const [node, isOnlyHere] = [parseNodeName(args.node), flags["only-here"]];
    return this.changePin(flags, async (consul, datacenter, folder) => {
      const stored = isOnlyHere ? null : await deletePin(consul, datacenter, node);
      const host = changeLocalPin(folder, { node, datacenter }, undefined, stored !== null);
      if (stored === null && (host?.before ?? null) === null)
        throw new CommandError(
          "not-pinned",
          `${node} has no expected key in ${isOnlyHere ? "" : "Consul KV or in "}${folder.path}`,
        );
      const change = stored === null ? "absent" : "removed";
      const kv = isOnlyHere ? null : ({ change, before: stored?.pin?.publicKey ?? null } as const);
      return { schemaVersion: 1, node, datacenter, publicKey: null, kv, host };
    });
  }
}
