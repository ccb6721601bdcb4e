/** Formats the changes that `trust allow` makes to the allow-list, as text and as JSON. */
import { keyIdOf } from "../../beacon/records/keys.js";
import type { EditedAllowList } from "../../beacon/trust/allow-list.js";
import { undefinedToNull, joinLines } from "../terminal/printable.js";
import { pluralize, formatIsoTime } from "../terminal/format-values.js";

/** Builds the JSON output. `written` is false with --dry-run or if nothing changed. */
export function allowListChangeDocument(
  { list, changes }: EditedAllowList,
  operatorKey: string,
  written: boolean,
  warnings: string[],
) {
  return undefinedToNull({
    schemaVersion: 1,
    datacenter: list.datacenter,
    operatorKey,
    /** The serial number of the new list. */
    serial: list.serial,
    expiresAtMs: list.expiresAtMs,
    written,
    changes: changes.map(({ node, before, after }) => ({ node, before, after })),
    nodes: list.nodes.map(({ node, publicKey }) => ({ node, beaconId: keyIdOf(publicKey), publicKey })),
    warnings,
  });
}

/** Renders the changes without a trailing newline. `destination` names where the list was written. */
export function allowListChangeText(document: ReturnType<typeof allowListChangeDocument>, destination: string): string {
  const { datacenter, operatorKey, serial, expiresAtMs, written, changes, nodes } = document;
  const end = expiresAtMs === null ? "does not expire" : `expires ${formatIsoTime(expiresAtMs)}`;
  return joinLines(
    `Allow-list of ${datacenter}, serial ${serial}, ${end}, signed by ${operatorKey}`,
    changes.map(({ node, before, after }) => {
      if (after === null) return `  - ${node}  key ID ${keyIdOf(before ?? "")}`;
      const id = before === null ? keyIdOf(after) : `${keyIdOf(before)} becomes ${keyIdOf(after)}`;
      return `  ${before === null ? "+" : "~"} ${node}  key ID ${id}  key ${after}`;
    }),
    `The list has ${pluralize(nodes.length, "node")}. ${written ? `Written to ${destination}.` : "Nothing was written."}`,
  );
}
