/** Lists on disk the decisions that this node has stored in Consul KV, oldest first, so that it can delete old ones. */
import { join } from "node:path";
import * as json from "../../../base/json/json-fields.js";
import { matching, type RecordOf } from "../../../base/fields.js";
import { readDocument, writeDocument } from "../../../sidecar/disk/atomic-file.js";

export const DECISION_LIST_FILE = "decisions.json";

const listedDecisionFields = {
  id: matching(/^[0-9a-f]{32}$/),
  /** The decision placed this Nomad job. Absent if it placed nothing. */
  job: json.optional(json.string),
};
export interface ListedDecision extends RecordOf<typeof listedDecisionFields> {}

/**
 * Returns an empty list if the file is malformed, which leaves its decisions in KV. Throws StateError if the file
 * cannot be read.
 */
export function readDecisionList(stateDir: string): ListedDecision[] {
  const table = json.property("decisions", json.validItems(json.object(listedDecisionFields)));
  return readDocument(join(stateDir, DECISION_LIST_FILE), table) ?? [];
}

/** Throws StateError if the file cannot be written. */
export function writeDecisionList(stateDir: string, decisions: readonly ListedDecision[]): void {
  writeDocument(join(stateDir, DECISION_LIST_FILE), { decisions });
}
