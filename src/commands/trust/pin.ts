import { Args, Flags } from "@oclif/core";
import { type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import type { Pin } from "../../beacon/trust/pins.js";
import { putPin, readCurrentKeys } from "../../cli/trust/trust-records.js";
import { parseNodeName, pinFlags, TrustCommand, parsePublicKeyArgument } from "../../cli/trust/trust-command.js";
import { changeLocalPin } from "../../cli/trust/local-pins.js";

export default class TrustPin extends TrustCommand {
  static override summary = "Set a node's pinned key, in Consul KV and on this node.";
  static override description =
    "To accept a rebuilt node after `hypercore install`, use `trust allow` instead, which reaches all sidecars.\n\n" +
    "Use `trust pin` before the node's first start, or after its key was replaced. " +
    "A sidecar that has already pinned a different key ignores the change in Consul KV. " +
    "Run this command with --only-here on the node of each such sidecar. " +
    "To see a node's key, run `hypercore identity show` on that node.";
  static override examples = this.examplesWith(
    "node-3 817f01133a197f3304801662e6f3ac0d22e77de3ed008f792568a5a96d7476cc",
    "node-3 817f01133a197f3304801662e6f3ac0d22e77de3ed008f792568a5a96d7476cc --replace",
  );
  static override args = {
    node: Args.string({ required: true, description: "Consul node name." }),
    key: Args.string({ required: true, description: "Public key, all 64 hex digits." }),
  };
  static override flags = {
    replace: Flags.boolean({ summary: "Replace the pinned key if the node already has a different one." }),
    ...pinFlags,
  };

  async run() {
    const { args, flags } = await this.parse(TrustPin);
    const [node, publicKey] = [parseNodeName(args.node), parsePublicKeyArgument(args.key)];
    return this.changePin(flags, async (consul, datacenter, folder) => {
      const pin: Pin = { node, datacenter, publicKey, origin: "cluster" };
      if (flags.replace) await this.#warnOfUnusedKey(consul, pin);
      const kv = flags["only-here"] ? null : { before: null, ...(await putPin(consul, pin, flags.replace)) };
      return { schemaVersion: 1, node, datacenter, publicKey, kv, host: changeLocalPin(folder, pin, pin, kv !== null) };
    });
  }

  /** Only a warning, because an operator can pin a key before the node begins to use it. */
  async #warnOfUnusedKey(consul: ConsulApi, { node, datacenter, publicKey }: Pin): Promise<void> {
    try {
      const current = (await readCurrentKeys(consul, datacenter, [node])).get(node);
      if (current === undefined || current === publicKey) return;
      this.logToStderr(
        `warning: the service of ${node} in Consul has the key ${current}, and not this one. ` +
          `${node} is not trusted while it uses that key. To see its key, run \`hypercore identity show\` there.`,
      );
    } catch (error) {
      if (!(error instanceof ConsulError)) throw error;
      this.logToStderr(`warning: the key was not compared with the service of ${node}: ${error.message}`);
    }
  }
}
