/**
 * Formats each node's trust state and its reason for `trust list` and `trust show`. Unknown values are null in JSON.
 */
import { isRejected, type NodeView } from "../../beacon/trust/node-view.js";
import { type Columns, keyIdLabel, layOutTable, type TableOptions } from "../terminal/columns.js";
import { nodeIdentityJson as nodeJson } from "../listings/documents.js";
import { nodeDisplayValues } from "../terminal/figures.js";
import { labelledLines, joinLines } from "../terminal/printable.js";
import type { TrustState } from "../../beacon/trust/trust-state.js";

/** Explains each trust state and what to do about it. The table in docs/reference/trust-states.md is generated from this. */
export const TRUST_MEANING: Readonly<Record<TrustState, { means: string; todo: string }>> = {
  pinned: {
    means: "the node's records are verified, and signed with its pinned key",
    todo: "nothing",
  },
  "first-use": {
    means:
      "the node's records are verified, but the reader cannot check the pinned key, " +
      "because its Consul token may not read the pinned keys in KV",
    todo: "compare the key ID with the output of `hypercore identity show` on the node",
  },
  expired: {
    means: "the node's newest record has expired",
    todo: "check the node's sidecar, its Consul token and its clock",
  },
  "pin-conflict": {
    means:
      "the key in the node's Consul service differs from its pinned key, or the pinned key was changed or deleted in Consul KV",
    todo:
      "if a sidecar ran on the node before as another user, " +
      "run `sudo hypercore identity adopt --replace` on the node; if you reinstalled the node, " +
      "accept its new key with `hypercore trust allow NODE=KEY`; otherwise find out who changed the key",
  },
  "id-collision": {
    means: "the node's key has the same key ID (first 8 bytes) as another node's key",
    todo: "find out who created the key, because such a collision does not happen by accident",
  },
  equivocation: {
    means:
      "the node signed two different records with the same sequence number, usually because two sidecars use the same key",
    todo: "stop the second sidecar that uses the key, then restart the first one",
  },
  unlisted: {
    means: "the node is not on the operator's allow-list",
    todo: "if the node is yours, add it with `hypercore trust allow NODE`; otherwise find out who runs it",
  },
  unverified: {
    means:
      "the reader found no valid record of the node, or cannot read its pinned key yet; in trust mode `open`, every node is unverified",
    todo:
      "read the reason that `hypercore trust list` shows, which names the failed check; " +
      "in trust mode `open`, choose another `--trust-mode`",
  },
  federated: {
    means: "the node belongs to another cluster, and only the federation server confirms that the key is this node's",
    todo: 'nothing; a policy considers the node only if the policy contains `"federated": "use"`, or with `policy rank --federated`',
  },
  "no-sidecar": {
    means: "the node is a member of the Consul cluster, but runs no sidecar",
    todo: "start a sidecar on the node, or ignore the node",
  },
};

const COLUMNS: Columns<NodeView> = {
  node: { cell: ({ name }) => name, isLeftAligned: true, shrinkOrder: 2 },
  trust: {
    isLeftAligned: true,
    color: (_, { trust }) => (isRejected(trust) ? 31 : undefined),
  },
  beaconId: {
    heading: keyIdLabel().toUpperCase(),
    cell: (view) => nodeDisplayValues(view).beaconId,
    isLeftAligned: true,
  },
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
  const { beaconId = "unknown", publicKey = "unknown" } = nodeDisplayValues(view);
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
