/** What `trust allow` changes: with key IDs to compare, and whole keys in JSON. */
import { beaconId } from "../../../beacon/records/keys.js";
import type { EditedList } from "../../../beacon/trust/allow-list.js";
import { known, lines } from "../../terminal/printable.js";
import { counted, iso } from "../../terminal/wording.js";

const idOf = (publicKey: string): string => beaconId(Buffer.from(publicKey, "hex"));

/** `written`: false with --dry-run, and if nothing changes. */
export function allowDocument(
  { list, changes }: EditedList,
  operatorKey: string,
  written: boolean,
  warnings: string[],
) {
  return known({
    schemaVersion: 1,
    datacenter: list.datacenter,
    operatorKey,
    /** Of the new list. */
    serial: list.serial,
    expiresAtMs: list.expiresAtMs,
    written,
    changes: changes.map(({ node, before, after }) => ({ node, before, after })),
    nodes: list.nodes.map(({ node, publicKey }) => ({ node, beaconId: idOf(publicKey), publicKey })),
    warnings,
  });
}

/** Without the last line's newline. `place` is where it was written to. */
export function allowListChange(document: ReturnType<typeof allowDocument>, place: string): string {
  const { datacenter, operatorKey, serial, expiresAtMs, written, changes, nodes } = document;
  const end = expiresAtMs === null ? "does not expire" : `expires ${iso(expiresAtMs)}`;
  return lines(
    `Allow-list of ${datacenter}, serial ${serial}, ${end}, signed by ${operatorKey}`,
    changes.map(({ node, before, after }) => {
      if (after === null) return `  - ${node}  key ID ${idOf(before ?? "")}`;
      const id = before === null ? idOf(after) : `${idOf(before)} becomes ${idOf(after)}`;
      return `  ${before === null ? "+" : "~"} ${node}  key ID ${id}  key ${after}`;
    }),
    `The list has ${counted(nodes.length, "node")}. ${written ? `Written to ${place}.` : "Nothing was written."}`,
  );
}
