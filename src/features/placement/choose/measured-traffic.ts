/**
 * Reads where a workload's traffic went from its node's traffic reports, so that a move does not choose a node on which
 * the same traffic costs more.
 */
import { verifyStatement } from "../../../beacon/records/envelope.js";
import { extractSignedUsageBytes, USAGE } from "../../../beacon/proofs/usage-record.js";
import type { TrafficPart } from "../../../policy/file/policy.js";
import type { StoredRecords } from "./stored-records.js";

/** Traffic reports are read this far back, which is two reporting periods of the default length. */
const LOOKBACK_WINDOW_MS = 7_200_000;
/** A job with less measured traffic than this gives no reliable picture of where its traffic goes. */
const MIN_SAMPLE_BYTES = 1_000_000;
/**
 * The timeout is short because a workload might be down during the read, and traffic reports only refine the choice.
 */
const READ_TIMEOUT_MS = 1_000;
/** Only the largest destinations are kept, because the rest hardly affects the cost. */
const MAX_DESTINATIONS = 8;

/**
 * Returns the job's bytes per destination from the reports of `node` that are signed with `publicKey`. Returns
 * undefined if there is too little traffic, or if the reports cannot be read in time. Never rejects.
 */
export async function readMeasuredTraffic(
  stored: Pick<StoredRecords, "usage">,
  nowMs: number,
  job: string,
  { node, publicKey }: { node: string; publicKey: string },
): Promise<TrafficPart[] | undefined> {
  const documents = await stored
    .usage({ node, fromMs: nowMs - LOOKBACK_WINDOW_MS, toMs: 0 }, { signal: AbortSignal.timeout(READ_TIMEOUT_MS) })
    .catch(() => []);
  const rows = documents.flatMap(({ value }) => {
    const opened = verifyStatement(USAGE, extractSignedUsageBytes(value) ?? new Uint8Array());
    return opened.ok && opened.signed.key.hex === publicKey
      ? opened.signed.record.rows.filter((row) => row.job === job)
      : [];
  });
  const bytes = new Map<string, number>();
  const add = (to: string, more: number): unknown => bytes.set(to, (bytes.get(to) ?? 0) + more);
  for (const row of rows) {
    add("", row.bytesIn + row.bytesOut);
    for (const peer of row.peers) {
      add("", -(peer.bytesIn + peer.bytesOut));
      add(peer.node, peer.bytesIn + peer.bytesOut);
    }
  }
  if ([...bytes.values()].reduce((sum, part) => sum + part, 0) < MIN_SAMPLE_BYTES) return undefined;
  const parts = [...bytes].flatMap(([to, share]): TrafficPart[] =>
    share <= 0 ? [] : [{ to: to === "" ? "internet" : { node: to }, share }],
  );
  return parts.sort((a, b) => b.share - a.share).slice(0, MAX_DESTINATIONS);
}
