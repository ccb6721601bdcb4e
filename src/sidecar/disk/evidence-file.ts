/** Stores signed records that contradict each other in the state directory, for `hypercore trust evidence`. */
import { join } from "node:path";
import { type Evidence, evidenceDocument, storedEvidence } from "../../beacon/trust/evidence.js";
import { type FileSystem, readDocument, writeDocument } from "./atomic-file.js";
import * as json from "../../base/json/json-fields.js";

export const EVIDENCE_FILE = "evidence.json";

/** Returns the stored evidence, oldest first. Throws StateError. */
export function readEvidence(stateDir: string, fs?: FileSystem): readonly Evidence[] {
  const table = json.property("evidence", json.array(storedEvidence));
  const fix = "Move it to another place: the sidecar then starts a new one.";
  return readDocument(join(stateDir, EVIDENCE_FILE), table, ["is not a file of conflicting records", fix], fs) ?? [];
}

export function writeEvidence(stateDir: string, evidence: readonly Evidence[], fs?: FileSystem): void {
  writeDocument(join(stateDir, EVIDENCE_FILE), { evidence: evidence.map(evidenceDocument) }, fs);
}
