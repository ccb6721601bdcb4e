/** Saves the uptime histories. They have a file of their own, so that they also outlast a rollback to release 0.5. */
import { join } from "node:path";
import { flag, hasFields, matching, optional, text, time } from "../../../beacon/records/fields.js";
import { readDocument, writeAtomically } from "../../disk/atomic-file.js";
import { type NodeHistory, UptimeLog } from "./uptime-log.js";

export const UPTIME_FILE = "uptime.json";

const rowFields = {
  node: text,
  keyId: optional(matching(/^[0-9a-f]{16}$/)),
  isSampled: flag,
  isDown: flag,
  listedAtMs: time,
};

/** Skips what is invalid, because the other observers still remember it. Throws StateError if the file is unreadable. */
export function readUptimeLog(stateDir: string): UptimeLog {
  const rows = readDocument(join(stateDir, UPTIME_FILE), ({ nodes }) => (nodes as unknown[]).filter(isRow));
  return new UptimeLog(new Map(rows?.map(({ node, ...history }) => [node, history])));
}

/** Throws StateError. */
export function writeUptimeLog(stateDir: string, log: UptimeLog): void {
  const nodes = [...log.byNode].map(([node, history]) => ({ node, ...history }));
  // The indentation of writeDocument() would triple the size.
  writeAtomically(join(stateDir, UPTIME_FILE), `${JSON.stringify({ v: 1, nodes })}\n`);
}

function isRow(row: unknown): row is NodeHistory & { node: string } {
  return hasFields(rowFields, row) && "days" in row && Array.isArray(row.days) && row.days.every(isDayTotal);
}

function isDayTotal(total: unknown): boolean {
  return Array.isArray(total) && total.length === 3 && total.every((n) => Number.isSafeInteger(n) && n >= 0);
}
