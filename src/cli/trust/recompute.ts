/** Formats the output of `trust recompute` (schemas/trust-recompute.schema.json). An unknown value is null, never 0. */
import { reputationOf, type Reputations } from "../../beacon/quality/reputation.js";
import { reputationHash } from "../../beacon/quality/reputation-document.js";
import { type Columns, layOutTable, type TableOptions } from "../terminal/columns.js";
import { formatDuration, formatOrDash, formatUptime } from "../terminal/format-values.js";

export type RecomputeDocument = ReturnType<typeof recomputeDocument>;

export function recomputeDocument(reputations: Reputations, servedSha256: string | undefined) {
  const sha256 = reputationHash(reputations);
  return {
    schemaVersion: 1,
    /** The hash of the bytes that --raw prints. */
    sha256,
    servedSha256: servedSha256 ?? null,
    sameAsServed: servedSha256 === undefined ? null : servedSha256 === sha256,
    /** `observing` counts the nodes that observe others, and `quorum` is how many observations a score needs. */
    observing: reputations.observing,
    quorum: reputations.quorum,
    nodes: reputations.nodes.map((scored) => ({
      node: scored.node,
      publicKey: scored.key,
      reputation: reputationOf(scored) ?? null,
      votes: scored.observers,
      uptime: scored.uptime ?? null,
    })),
  };
}

const COLUMNS: Columns<RecomputeDocument["nodes"][number]> = {
  node: { isLeftAligned: true },
  reputation: { cell: ({ reputation }) => reputation?.score.toFixed(6) ?? "unknown" },
  observers: { cell: ({ votes }) => `${votes}` },
  key: { heading: "PUBLIC KEY", cell: ({ publicKey }) => publicKey, isLeftAligned: true, shrinkOrder: 1 },
  uptime: { cell: ({ uptime }) => formatOrDash(uptime?.ratio, formatUptime) },
  observed: { cell: ({ uptime }) => formatOrDash(uptime?.observedMs, formatDuration) },
};

export function recomputeLines(document: RecomputeDocument, options: TableOptions): string[] {
  const { nodes, observing, quorum, sha256, servedSha256, sameAsServed } = document;
  const compared =
    servedSha256 === null
      ? "no sidecar to compare with"
      : sameAsServed === true
        ? "the same as the sidecar's"
        : `the sidecar's is ${servedSha256}`;
  const hidden = nodes.some(({ uptime }) => uptime !== null) ? [] : ["uptime", "observed"];
  const hasPair = nodes.some(({ reputation, votes }) => reputation !== null && votes < quorum);
  return [
    ...layOutTable(COLUMNS, nodes, options, hidden).lines,
    "",
    `${observing} nodes observe others. A score needs at least ${quorum} observations${hasPair ? ", or two that agree" : ""}.`,
    `SHA-256 ${sha256} (${compared})`,
  ];
}
