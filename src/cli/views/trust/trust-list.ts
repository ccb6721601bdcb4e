/**
 * Formats each node's trust state and its reason for `trust list` and `trust show`. Unknown values are null in JSON.
 */
import { isRejected, type NodeView } from "../../../beacon/trust/node-view.js";
import { type Columns, keyIdLabel, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { nodeIdentityJson as nodeJson } from "../nodes/documents.js";
import { figuresOf } from "../../terminal/figures.js";
import { labelledLines, joinLines } from "../../terminal/printable.js";
import type { TrustState } from "../../../beacon/trust/trust-state.js";

/** Explains each trust state and what to do about it. The table in docs/reference/trust-states.md is generated from this. */
export const TRUST_MEANING: Readonly<Record<TrustState, { means: string; todo: string }>> = {
  pinned: { means: "verified; the key is the expected one", todo: "nothing" },
  "first-use": {
    means: "verified, but the reader cannot know which key to expect: its token may not read the keys in KV",
    todo: "compare the key ID with the output of `hypercore identity show` on the node",
  },
  expired: { means: "its last record has expired", todo: "check the node's sidecar, its Consul token and its clock" },
  "pin-conflict": {
    means:
      "the node's service in Consul has another key than expected, or the expected key was changed or deleted in KV",
    todo: "if a sidecar ran there before as another user, run `sudo hypercore identity adopt --replace` there; if you reinstalled the node, accept its key with `hypercore trust allow NODE=KEY`; if not, find out who did",
  },
  "id-collision": {
    means: "its key has the same first 8 bytes as another node's key",
    todo: "find out who created it: such a key is never an accident",
  },
  equivocation: {
    means: "it signed two different records with the same number; usually two sidecars use one key",
    todo: "stop the second sidecar, then restart the first",
  },
  unlisted: {
    means: "it is not on the operator's allow-list",
    todo: "add it with `hypercore trust allow`, or find out what it is",
  },
  unverified: {
    means: "no valid record of it was found, or its expected key cannot be read yet; in open mode this is every node",
    todo: "the reason says which check failed; in open mode choose another mode",
  },
  federated: {
    means: "a node of another cluster; only the federation says that the key is the node's",
    todo: "nothing; a policy uses it only with `federated: use`",
  },
  "no-sidecar": { means: "a Consul node without a sidecar", todo: "start one, or ignore it" },
};

const COLUMNS: Columns<NodeView> = {
  node: { cell: ({ name }) => name, isLeftAligned: true, shrinkOrder: 2 },
  trust: {
    cell: ({ trust }) => trust,
    isLeftAligned: true,
    color: (_, { trust }) => (isRejected(trust) ? 31 : undefined),
  },
  beaconId: { heading: keyIdLabel().toUpperCase(), cell: (view) => figuresOf(view).beaconId, isLeftAligned: true },
  why: { cell: ({ detail = "" }) => detail, isLeftAligned: true, shrinkOrder: 1 },
};

/** Renders the table without a trailing newline. */
export function trustTable(nodes: readonly NodeView[], options: TableOptions): string {
  return layOutTable(COLUMNS, nodes, options)
    .lines.map((line) => line.trimEnd())
    .join("\n");
}

export function trustListDocument(nodes: readonly NodeView[]) {
  return { schemaVersion: 1, nodes: nodes.map(nodeJson) };
}

/** Holds a node's pin and allow-list entry from Consul KV, or for each the reason why it could not be read. */
export interface TrustRecords {
  /** The pinned key is in hex, or null if the node has no pin. */
  pin: { publicKey: string | null } | { problem: string };
  list: { serial: number; signedBy: string; publicKey: string | null } | { problem: string } | null;
}

export function trustShowDocument(view: NodeView, records: TrustRecords) {
  return { schemaVersion: 1, node: nodeJson(view), ...TRUST_MEANING[view.trust], ...records };
}

/** Renders the output of `trust show` without a trailing newline. */
export function trustShowText(view: NodeView, { pin, list }: TrustRecords): string {
  const { beaconId = "unknown", publicKey = "unknown" } = figuresOf(view);
  const { means, todo } = TRUST_MEANING[view.trust];
  return joinLines(
    labelledLines(13, {
      "Node:": view.name,
      "Trust:": `${view.trust}: ${means}`,
      "Why:": view.detail,
      "Do:": todo,
      [`${keyIdLabel()}:`]: beaconId,
      "Key:": publicKey,
      "Key in KV:": "problem" in pin ? `unknown: ${pin.problem}` : (pin.publicKey ?? "none"),
      "Allow-list:": allowListEntryText(list),
    }),
  );
}

function allowListEntryText(list: TrustRecords["list"]): string {
  if (list === null) return "none";
  if ("problem" in list) return `unknown: ${list.problem}`;
  const key = list.publicKey === null ? "without this node" : `with the key ${list.publicKey}`;
  return `serial ${list.serial}, signed by ${list.signedBy}, ${key}`;
}
