/**
 * Saves the link history, so that it survives a restart. The file is rewritten every five minutes, and holds 4 bytes
 * per link and five-minute step.
 */
import { join } from "node:path";
import * as json from "../../../base/json/json-fields.js";
import type { SavedHistory } from "./link-history.js";
import { readPrivateFile, writeAtomically } from "../../disk/atomic-file.js";
import { convertVersion1History } from "../../earlier-releases.js";

export const HISTORY_FILE = "link-history.json";

const historyFile = json.object({
  v: json.count,
  steps: json.optional(json.array(json.count)),
  endStep: json.optional(json.count),
  links: json.mapOf(json.mapped(json.stringOrEmpty, (text) => Buffer.from(text, "base64"))),
});

/** Returns an empty history if the file is missing or malformed. Throws StateError if it cannot be read. */
export function readHistory(stateDir: string): SavedHistory {
  const file = json.lenient(json.jsonString(historyFile)).read(readPrivateFile(join(stateDir, HISTORY_FILE)));
  if (file?.v === 2 && file.steps !== undefined) return { steps: [...file.steps], links: file.links };
  if (file?.v === 1 && file.endStep !== undefined) return convertVersion1History(file.endStep, [...file.links]);
  return { steps: [], links: new Map() };
}

/** Throws StateError if the file cannot be written. */
export function writeHistory(stateDir: string, { steps, links }: SavedHistory): void {
  const text = Object.fromEntries([...links].map(([key, values]) => [key, Buffer.from(values).toString("base64")]));
  writeAtomically(join(stateDir, HISTORY_FILE), `${JSON.stringify({ v: 2, steps, links: text })}\n`);
}
