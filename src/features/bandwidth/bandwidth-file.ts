/**
 * Stores this node's bandwidth test results and schedule, so that a restart neither loses results nor repeats tests.
 */
import { join } from "node:path";
import * as json from "../../base/json/json-fields.js";
import { MAX_U32, name, type RecordOf } from "../../base/fields.js";
import { bandwidthTestFields } from "../../beacon/records/codecs/state-codec.js";
import { readDocument, writeDocument } from "../../sidecar/disk/atomic-file.js";

export const BANDWIDTH_FILE = "bandwidth-tests.json";

/** The signed table would read an absent number or flag as its default. */
const storedTest = json.object({
  ...bandwidthTestFields,
  id: json.integer(0, MAX_U32),
  endedAtMs: json.time,
  kbit: json.optional(json.integer(0, MAX_U32)),
  isSteady: json.boolean,
  hasSent: json.boolean,
});

const transferFields = { atMs: json.count, octets: json.count };
export interface TestTransfer extends RecordOf<typeof transferFields> {}

const scheduledTest = json.object({ dueMs: json.signedNumber, triedSinceMs: json.optional(json.signedNumber) });
const turn = json.mapped(json.anyArray, ([peer, test]) => [name.read(peer), scheduledTest.read(test)] as const);

export type StoredTests = ReturnType<typeof storedTests.read>;
const storedTests = json.object({
  tests: json.validItems(storedTest),
  /** Each entry pairs a peer's node name with the time of its next bandwidth test. */
  turns: json.validItems(turn),
  /** The bytes that recent tests sent and received count against the daily budget. */
  transfers: json.validItems(json.object(transferFields)),
});

/**
 * Returns an empty state if the file is missing or invalid, so the peers are soon tested again. Throws StateError if
 * the file cannot be read.
 */
export function readBandwidthTests(stateDir: string): StoredTests {
  return readDocument(join(stateDir, BANDWIDTH_FILE), storedTests) ?? { tests: [], turns: [], transfers: [] };
}

/** Throws StateError if the file cannot be written. */
export function writeBandwidthTests(stateDir: string, kept: StoredTests): void {
  writeDocument(join(stateDir, BANDWIDTH_FILE), kept);
}
