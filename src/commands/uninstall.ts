import { Flags } from "@oclif/core";
import { PlainCommand } from "../cli/command/plain-command.js";
import { stdoutTableOptions } from "../cli/terminal/columns.js";

export default class Uninstall extends PlainCommand {
  static override summary = "Remove what `hypercore install` has created.";
  static override description =
    "The command shows what it will delete, and asks for confirmation. " +
    "It stops both jobs, removes the ranks, and deletes the install's " +
    "tokens, ACL policies and Nomad variables. " +
    "For tokens and ACL policies that you created manually, it prints the commands to delete them. " +
    "It needs the same variables and tokens as `hypercore install`.";
  static override examples = this.examplesWith("", "--purge");
  static override flags = {
    purge: Flags.boolean({
      summary: "Also delete the nodes' keys, and all of IBRL's data in Consul KV, including the bills.",
      default: false,
    }),
    yes: Flags.boolean({ char: "y", summary: "Do not ask for confirmation." }),
    "dry-run": Flags.boolean({ summary: "Only show what would be deleted.", exclusive: ["yes"] }),
  };

  async run() {
    const { flags } = await this.parse(Uninstall);
    const [
      { withConnections },
      { planRemoval, removeInstall },
      { leftoversText, removalText },
      { confirm, requireAnswerForJson },
    ] = await Promise.all([
      import("../cli/install/connections.js"),
      import("../cli/install/remove/uninstall.js"),
      import("../cli/install/views/outcome.js"),
      import("../cli/command/confirm.js"),
    ]);
    requireAnswerForJson(flags);
    return withConnections(async (connections) => {
      const removal = await planRemoval(connections, flags.purge);
      if (removal === undefined) this.log(`IBRL is not installed in the Nomad namespace ${connections.namespace}.`);
      else this.log(`${removalText(removal, stdoutTableOptions().columns)}\n`);
      if (removal === undefined || flags["dry-run"]) return { schemaVersion: 1, removed: false, leftovers: [] };
      if (!flags.yes) await confirm("Go ahead?");
      const { isComplete, leftovers } = await removeInstall(connections, removal, (step) => this.logToStderr(step));
      this.log(
        isComplete ? "IBRL is removed." : "IBRL is stopped and its tokens are revoked, but a second run is needed.",
      );
      if (leftovers.length > 0) this.log(leftoversText(leftovers));
      return { schemaVersion: 1, removed: isComplete, leftovers };
    });
  }
}
