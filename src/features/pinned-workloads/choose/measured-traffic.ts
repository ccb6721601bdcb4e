/**
 * Reads where a workload's traffic went from its node's traffic reports, so that a move does not choose a node on which
 * the same traffic costs more.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { verifyStatement } from "../../../beacon/records/envelope.js";
import {
  extractSignedUsageBytes,
  USAGE,
  type UsageDestination,
  type UsageRow,
} from "../../../beacon/proofs/usage-record.js";
import type { TrafficPart } from "../../../policy/file/policy.js";
import type { StoredTraffic } from "../../placement/stored-records.js";

/** Traffic reports are read this far back, which is two reporting periods of the default length. */
const LOOKBACK_WINDOW_MS = 7_200_000;
/** A job with less measured traffic than this gives no reliable picture of where its traffic goes. */
const MIN_SAMPLE_BYTES = 1_000_000;
/**
 * The timeout is short because a workload might be down during the read, and traffic reports only refine the choice.
 */
const READ_TIMEOUT_MS = 1_000;

/**
 * Returns the job's bytes per destination from the reports of `node` that are signed with `publicKey`. Returns
 * undefined if there is too little traffic, or if the reports cannot be read in time. Never rejects.
 */
export async function readMeasuredTraffic(
  stored: StoredTraffic,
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
  const byEnd = new Map<string, TrafficPart>();
  for (const end of rows.flatMap((row) => row.destinations ?? inferDestinations(row))) {
    for (const { share, ...way } of [{ share: end.bytesOut }, { share: end.bytesIn, direction: "in" as const }]) {
      const part = omitUndefined({ to: targetOf(end), zone: end.zone, range: end.range, ...way });
      const id = JSON.stringify(part);
      byEnd.set(id, { ...part, share: (byEnd.get(id)?.share ?? 0) + share });
    }
  }
  const parts = [...byEnd.values()].filter(({ share }) => share > 0).sort((a, b) => b.share - a.share);
  return parts.reduce((sum, { share }) => sum + share, 0) < MIN_SAMPLE_BYTES ? undefined : parts;
}

function targetOf({ to, node }: UsageDestination): TrafficPart["to"] {
  if (node !== undefined) return { node };
  return to === "internet" || to === "other-datacenter" || to === "range" ? to : "unknown";
}

/** Releases up to 0.4 name only peers, and bill the rest as the internet. */
function inferDestinations({ peers, ...row }: UsageRow): UsageDestination[] {
  const rest = (way: "bytesIn" | "bytesOut") => peers.reduce((left, peer) => left - peer[way], row[way]);
  return [
    { to: "internet", bytesIn: rest("bytesIn"), bytesOut: rest("bytesOut") },
    ...peers.map((peer) => ({ to: "other-node" as const, ...peer })),
  ];
}
