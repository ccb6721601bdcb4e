/** Formats what `trust pin` and `trust unpin` changed in Consul KV and on this host. */
import { keyIdOf } from "../../beacon/records/keys.js";
import type { PinChange } from "./trust-records.js";
import type { HostStateDir } from "../identity/find-state-dir.js";
import type { LocalPinChange } from "./local-pins.js";
import { joinLines } from "../terminal/printable.js";

export interface PinChangeDocument {
  schemaVersion: 1;
  node: string;
  datacenter: string;
  /** Holds the newly pinned key in hex, or null after `trust unpin`. */
  publicKey: string | null;
  /** Null with --only-here, which leaves KV untouched. */
  kv: { change: PinChange["change"] | "removed" | "absent"; before: string | null } | null;
  host: LocalPinChange;
}

/** Renders the change without a trailing newline. */
export function pinChangeText(
  { node, datacenter, publicKey, kv, host }: PinChangeDocument,
  stateDir: HostStateDir,
): string {
  const was = (before: string | null): string => (before === null ? "" : `, was ${before}`);
  const [set, which, more] =
    publicKey === null
      ? ["deleted", "the old", " If the node's sidecar runs, it stores its key again: stop it first."]
      : [`set to ${publicKey} (key ID ${keyIdOf(publicKey)})`, "another", ""];
  return joinLines(
    `${node} in ${datacenter}: expected key ${set}`,
    kv && `  KV: ${kv.change}${was(kv.before)}`,
    host === null
      ? `  This node: ${stateDir.path} has no keys. If the sidecar uses another directory, add --state-dir.`
      : host.error !== null
        ? `  This node: not changed. ${host.error} Then repeat the command with --only-here.`
        : `  This node: changed in ${host.folder}${was(host.before)}. A running sidecar reads it within a second.`,
    `  Other nodes: sidecars that know ${which} key show pin-conflict until you repeat this on their nodes with --only-here.${more}`,
  );
}
