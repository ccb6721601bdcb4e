/**
 * Saves the link history, so that it survives a restart. The file is rewritten every five minutes, and holds 4 bytes
 * per link and five-minute step.
 */
import { join } from "node:path";
import type { SavedHistory } from "./link-history.js";
import { readPrivateFile, writeAtomically } from "../../disk/atomic-file.js";
import { convertVersion1History } from "../../earlier-releases.js";

export const HISTORY_FILE = "link-history.json";

/** Returns an empty history if the file is missing or malformed. Throws StateError if it cannot be read. */
export function readHistory(stateDir: string): SavedHistory {
  const content = readPrivateFile(join(stateDir, HISTORY_FILE));
  try {
    const { v, steps, endStep, links } = JSON.parse(content ?? "{}") as Record<string, unknown>;
    if (typeof links === "object" && links !== null) {
      const values = Object.entries(links).map(([key, text]) => [key, Buffer.from(String(text), "base64")] as const);
      if (v === 2 && Array.isArray(steps) && steps.every(Number.isSafeInteger))
        return { steps: steps as number[], links: new Map(values) };
      if (v === 1 && Number.isSafeInteger(endStep)) return convertVersion1History(endStep as number, values);
    }
  } catch {
    // A file that is not JSON counts as an empty history.
  }
  return { steps: [], links: new Map() };
}

/** Throws StateError if the file cannot be written. */
export function writeHistory(stateDir: string, { steps, links }: SavedHistory): void {
  const text = Object.fromEntries([...links].map(([key, values]) => [key, Buffer.from(values).toString("base64")]));
  writeAtomically(join(stateDir, HISTORY_FILE), `${JSON.stringify({ v: 2, steps, links: text })}\n`);
}
