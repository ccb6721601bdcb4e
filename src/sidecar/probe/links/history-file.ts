/**
 * Saves the link history, so that it survives a restart. The file is rewritten every five minutes, and holds 4 bytes
 * per link and five-minute step.
 */
import { join } from "node:path";
import * as json from "../../../base/json/json-fields.js";
import type { SavedHistory } from "./link-history.js";
import { readPrivateFile, writeAtomically } from "../../disk/atomic-file.js";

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

/** Version 1 of link-history.json has this many values for each link: one day in steps of five minutes. */
const VERSION_1_HISTORY_STEPS = 288;

/**
 * Converts version 1 of the file to a ring buffer. It lists each link's values oldest first,
 * one for each 5-minute step, and `endStep` is the number of the last step.
 */
function convertVersion1History(
  endStep: number,
  links: readonly (readonly [string, Uint8Array])[],
): { steps: number[]; links: Map<string, Uint8Array> } {
  const steps = VERSION_1_HISTORY_STEPS;
  const first = (endStep + 1) % steps;
  const rotated = <T>(items: readonly T[]): T[] => {
    const end = items.length - (first * items.length) / steps;
    return [...items.slice(end), ...items.slice(0, end)];
  };
  return {
    steps: rotated(Array.from({ length: steps }, (_, i) => endStep - steps + 1 + i)),
    links: new Map(links.map(([key, values]) => [key, Uint8Array.from(rotated([...values]))])),
  };
}
