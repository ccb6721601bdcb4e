/** Saves the uptime histories. */
import { join } from "node:path";
import * as json from "../../../base/json/json-fields.js";
import { flag, matching, optional } from "../../../base/fields.js";
import { readDocument, writeAtomically } from "../../disk/atomic-file.js";
import { type NodeHistory, UptimeLog } from "./uptime-log.js";

export const UPTIME_FILE = "uptime.json";

const counts = json.array(json.count);
const dayTotal = json.checked<NodeHistory["days"][number]>("three counts", (total) => counts.read(total).length === 3);
const row = json.object({
  node: json.string,
  keyId: optional(matching(/^[0-9a-f]{16}$/)),
  isSampled: flag,
  isDown: flag,
  listedAtMs: json.count,
  days: json.mapped(json.array(dayTotal), (days) => [...days]),
});

/** Skips what is invalid, because the other observers still remember it. Throws StateError if the file is unreadable. */
export function readUptimeLog(stateDir: string): UptimeLog {
  const rows = readDocument(join(stateDir, UPTIME_FILE), json.property("nodes", json.validItems(row)));
  return new UptimeLog(new Map(rows?.map(({ node, ...history }) => [node, history])));
}

/** Throws StateError. */
export function writeUptimeLog(stateDir: string, log: UptimeLog): void {
  const nodes = [...log.byNode].map(([node, history]) => ({ node, ...history }));
  // The indentation of writeDocument() would triple the size.
  writeAtomically(join(stateDir, UPTIME_FILE), `${JSON.stringify({ v: 1, nodes })}\n`);
}
