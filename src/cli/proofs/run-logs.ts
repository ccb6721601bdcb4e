/** Reads the run records in a sidecar's state directory and builds the file that `proof export` writes. */
import { verifyStatement, type Signed } from "../../beacon/records/envelope.js";
import { inclusionProof } from "../../base/merkle.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { PROOF, type ProofSegment } from "../../beacon/proofs/proof-record.js";
import type { ProofFile, RootProof } from "../../beacon/proofs/proof-file.js";
import { StateError } from "../../sidecar/disk/atomic-file.js";
import { readRoot, RUN_LOGS, type RunLog, SeriesDirectory, type StoredRoot } from "../../features/signed-series.js";
import { parentJobOf } from "../../features/traffic/bill/rows.js";
import { readOwnRotations } from "../../sidecar/disk/rotation-files.js";
import { CommandError } from "../command/command-error.js";
import { printWarning } from "../terminal/wrap.js";
import { toBase64, toHex } from "../../base/fields.js";

export interface StoredRunLog {
  allocation: string;
  segments: readonly Uint8Array[];
  beacons: readonly Uint8Array[];
  decision?: Uint8Array;
  newest: Signed<ProofSegment>;
}

/**
 * Returns the run records of each allocation, sorted by allocation ID. A damaged log is skipped with a warning on
 * stderr. Throws StateError or CommandError if all logs are damaged, or one whose allocation ID begins with `needed`.
 */
export function readRunLogs(stateDir: string, needed?: string): StoredRunLog[] {
  const series = new SeriesDirectory(stateDir, RUN_LOGS);
  const damaged: Error[] = [];
  const allocations = series.list().sort();
  const kept = allocations.flatMap((allocation) => {
    try {
      return readRunLog(series, allocation) ?? [];
    } catch (error) {
      const isDamage = error instanceof CommandError || (error instanceof StateError && error.code === "content");
      if (!isDamage || (needed !== undefined && allocation.startsWith(needed))) throw error;
      damaged.push(error);
      return [];
    }
  });
  if (kept.length === 0 && damaged[0] !== undefined) throw damaged[0];
  for (const { message } of damaged) printWarning(`left out: ${message}`);
  return kept;
}

function readRunLog(series: SeriesDirectory<RunLog>, allocation: string): StoredRunLog | undefined {
  const { segments = [], beacons = [], decision } = series.read(allocation) ?? {};
  const last = segments.at(-1);
  if (last === undefined) return undefined;
  const opened = verifyStatement(PROOF, last);
  if (opened.ok) return omitUndefined({ allocation, segments, beacons, newest: opened.signed, decision });
  throw new CommandError(
    "damaged-proof",
    `the newest run record of allocation ${allocation} fails verification: ${opened.reason}: ${opened.detail}`,
  );
}

/**
 * Builds the export for a job ID or an allocation ID prefix (8 characters or more). Throws StateError or CommandError.
 */
export function exportProofs(stateDir: string, workload: string): { file: ProofFile; found: StoredRunLog[] } {
  // The Merkle root over all run logs is read before the logs, because verification accepts a log that is newer than
  // the root, but not one that is older.
  const root = readRoot(stateDir);
  const kept = readRunLogs(stateDir, workload.length >= 8 ? workload : undefined);
  const byJob = kept.filter(({ newest }) => [newest.record.job, parentJobOf(newest.record.job)].includes(workload));
  const found =
    byJob.length > 0 ? byJob : kept.filter(({ allocation }) => workload.length >= 8 && allocation.startsWith(workload));
  if (found.length === 0)
    throw new CommandError(
      "no-proof",
      `${stateDir} has no run records of ${workload}. Run this command on the node that ran it. Old records are deleted.`,
    );
  if (byJob.length === 0 && found.length > 1)
    throw new CommandError("ambiguous", `${found.length} allocation IDs begin with ${workload}. Write more of the ID.`);
  const file: ProofFile = {
    v: 1,
    chains: found.map(({ segments, beacons, decision }) => {
      const signed = segments.flatMap((sealed) => {
        const opened = verifyStatement(PROOF, sealed);
        return opened.ok ? [opened.signed] : [];
      });
      const named = new Set(signed.map(({ record }) => record.beaconHash));
      return omitUndefined({
        segments: segments.map(toBase64),
        beacons: beacons.length === named.size ? beacons.map(toBase64) : undefined,
        decision: decision && toBase64(decision),
        root: root === null ? undefined : merkleInclusionProof(root, signed),
      });
    }),
    rotations: readOwnRotations(stateDir).map(({ sealed }) => [toBase64(sealed.byOld), toBase64(sealed.byNew)]),
  };
  return { file, found };
}

/**
 * Returns the Merkle inclusion proof of the run log's signed segment that is a leaf of this root, or undefined if no
 * segment is.
 */
function merkleInclusionProof(root: StoredRoot, segments: readonly Signed<ProofSegment>[]): RootProof | undefined {
  const index = root.leaves.findIndex((leaf) => segments.some(({ hash }) => hash === leaf));
  if (index === -1) return undefined;
  const leaves = root.leaves.map((leaf) => Buffer.from(leaf, "hex"));
  return { sealed: toBase64(root.sealed), index, path: inclusionProof(leaves, index).map(toHex) };
}
