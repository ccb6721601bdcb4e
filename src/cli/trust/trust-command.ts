/** Gives the commands that change trust their shared flags, and parsers for node names and keys. */
import { Flags, type Interfaces } from "@oclif/core";
import { trimAndUnquote } from "../../base/node/setting-text.js";
import { strictKeyCheckFailure } from "../../beacon/trust/named-key.js";
import { NAME_RULE } from "../../beacon/records/record.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { HostStateDir } from "../identity/find-state-dir.js";
import { stateDirForPins } from "./local-pins.js";
import { ConsulCommand, consulFlags } from "../sources/consul-command.js";
import { pinChangeText, type PinChangeDocument } from "./pin-change.js";
import { UsageError } from "../command/failure.js";
import { stateDirFlag } from "../identity/state-command.js";

/** The commands that change a pinned key share these flags. */
export const pinFlags = {
  "only-here": Flags.boolean({
    summary: "Change the pinned key only in this node's state directory, and not in Consul KV.",
  }),
  "state-dir": stateDirFlag(
    "State directory of this node's sidecar, where the pinned key is also changed. Default: " +
      "the same as for `identity show`.",
  ),
  ...consulFlags,
};

export abstract class TrustCommand extends ConsulCommand {
  /** Runs `change` and prints its result. The exit code is 1 if this host's state directory could not be changed. */
  protected async changePin(
    flags: Interfaces.InferredFlags<typeof pinFlags>,
    change: (consul: ConsulApi, datacenter: string, folder: HostStateDir) => Promise<PinChangeDocument>,
  ): Promise<PinChangeDocument> {
    const folder = stateDirForPins(flags["state-dir"], flags["only-here"]);
    if (folder.note !== undefined) this.logToStderr(folder.note);
    const document = await this.withConsul(flags.datacenter, (consul, datacenter) =>
      change(consul, datacenter, folder),
    );
    if (typeof document.host?.error === "string") process.exitCode = 1;
    return this.show(document, () => pinChangeText(document, folder));
  }
}

/** Throws UsageError if the argument is not a valid Consul node name. */
export function parseNodeName(given: string): string {
  const text = trimAndUnquote(given);
  if (!NAME_RULE.test(text)) throw new UsageError(`${JSON.stringify(text)} is not a valid Consul node name`);
  return text;
}

/**
 * Returns the public key in lower-case hex. Throws UsageError if it is shorter than 64 digits, like a key ID, or is not
 * a valid key.
 */
export function parsePublicKeyArgument(given: string): string {
  const text = trimAndUnquote(given);
  if (!/^[0-9a-fA-F]{64}$/.test(text))
    throw new UsageError(
      `${JSON.stringify(text.slice(0, 80))} is not a public key. Write all 64 hex digits; the key ID is only the first 16.`,
    );
  const fault = strictKeyCheckFailure(Buffer.from(text, "hex"));
  if (fault !== null) throw new UsageError(`${text} is not a valid public key: ${fault}`);
  return text.toLowerCase();
}
