import { StateCommand } from "../../cli/identity/state-command.js";
import { publicKeyFormats } from "../../cli/identity/identity-view.js";
import { prepareNextKey } from "../../sidecar/disk/rotation-files.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

export default class IdentityRotate extends StateCommand {
  static override summary = "Replace this node's key with a new one.";
  static override description =
    "The command creates the new key in the state directory. " +
    "The sidecar signs the key change with both keys and publishes it in Consul KV. " +
    "A running sidecar switches within seconds, and a stopped sidecar switches at its next start. " +
    "The other nodes accept the new key automatically, and the node keeps its reputation. " +
    "If a new key is already prepared, the command keeps that key. See docs/how-to/manage-keys.md for the steps." +
    SIDECAR_TASK_HELP;
  static override examples = ["<%= config.bin %> identity rotate", "$ sudo <%= config.bin %> identity rotate"];

  async run() {
    const { flags } = await this.parse(IdentityRotate);
    const { publicKey, created } = this.withStateDir(flags, prepareNextKey);
    const forms = publicKeyFormats(publicKey);
    this.log(
      `${created ? "New key" : "A new key is already prepared"}: key ID ${forms.beaconId}, ${forms.fingerprint}`,
    );
    this.log(
      "The sidecar switches to it within seconds, or at its next start. To check, run `hypercore identity show`.",
    );
    return { schemaVersion: 1, ...forms, created };
  }
}
