/**
 * Signs the next allow-list, starting from the list in KV or the local copy next to the operator's key. If the list in
 * KV is older than the copy, it was replayed or restored from a backup, so the copy is edited instead, with a warning.
 */
import {
  ALLOW_LIST,
  type AllowedNode,
  allowListDocument,
  AllowListStore,
  editAllowList,
  type EditedAllowList,
  type AllowListEdit,
  verifyAllowList,
} from "../../beacon/trust/allow-list.js";
import { verifyStatement, signRecord } from "../../beacon/records/envelope.js";
import type { Pin } from "../../beacon/trust/pins.js";
import { CommandError } from "../command/command-error.js";
import { parseNodeName, parsePublicKeyArgument } from "./trust-command.js";

export interface AllowListSigningRequest {
  operator: { publicKey: Uint8Array; privateKey: Parameters<typeof signRecord>[2]["privateKey"] };
  /** Holds the public keys (lower-case hex) of other operators whose list may be edited. */
  others: ReadonlySet<string>;
  datacenter: string;
  /** `last` is the local copy next to the key, and `inCluster` is the list in KV. Each is null if it is missing. */
  last: Uint8Array | null;
  inCluster: Uint8Array | null;
  /** Allows replacing a list that an unknown operator signed. The new list gets a higher serial number. */
  replace: boolean;
  edit: AllowListEdit;
  nowMs: number;
}

export interface SignedAllowListEdit extends EditedAllowList {
  /** Holds the signed list to write, or null if nothing changed. */
  document: string | null;
  warnings: string[];
}

/**
 * Applies the edit and signs the result. Throws CommandError if an unknown operator signed the list in KV, and
 * RecordError or RecordSizeError if the new list cannot be signed.
 */
export function signAllowList(input: AllowListSigningRequest): SignedAllowListEdit {
  const { operator, others, datacenter, last, inCluster, replace, edit, nowMs } = input;
  const ownKey = operator.publicKey.toHex();
  const store = new AllowListStore(new Set([...others, ownKey]));
  const warnings: string[] = [];
  let lastSerial = 0;
  if (last !== null) {
    const offer = store.offer(last, datacenter);
    if (!offer.ok) warnings.push(`the copy next to the key is not used: ${offer.reason}: ${offer.detail}`);
  }
  if (inCluster === null) {
    if (store.current !== undefined)
      warnings.push(
        "Consul KV has no list. " +
          `Editing the last list that was signed on this machine: serial ${store.current.record.serial}.`,
      );
  } else {
    const offer = store.offer(inCluster, datacenter);
    if (!offer.ok && offer.reason === "wrong-operator" && !replace) {
      throw new CommandError(
        "wrong-operator",
        `The list in Consul KV is ${offer.detail}. To edit it, add --operator-key with that key. To replace it and drop its nodes, add --replace.`,
      );
    }
    if (!offer.ok) warnings.push(`the list in Consul KV is not used and is replaced: ${offer.reason}: ${offer.detail}`);
    const listInKv = verifyAllowList(inCluster, datacenter);
    if (listInKv.ok) lastSerial = listInKv.signed.record.serial;
  }
  const before = store.current?.record;
  const edited = editAllowList(before, Math.max(lastSerial, before?.serial ?? 0), datacenter, edit, nowMs);
  // An unchanged list is written to replace a missing or unusable one, or the signature of another operator.
  if (before !== undefined && !edited.differs && store.current?.key.hex === ownKey && warnings.length === 0)
    return { ...edited, list: before, document: null, warnings };
  const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, edited.list, operator));
  if (!opened.ok) throw new Error(`the new list fails verification: ${opened.detail}`);
  return { ...edited, document: allowListDocument(opened.signed), warnings };
}

/**
 * Warns if the sidecars of an install do not accept the key in `path`. That is no error, because sidecars that run as a
 * service can have other operator keys. `installed` is undefined if no install has recorded its keys.
 */
export function unknownOperatorWarnings(key: string, path: string, installed: readonly string[] | undefined): string[] {
  if (installed === undefined || installed.includes(key)) return [];
  return [
    `the sidecars of \`hypercore install\` ignore a list that is signed with ${path}, because it is not their operator key. ` +
      "Get operator.pem from the person who installed IBRL, and run this command again with --key-file. " +
      'To use your own key instead, follow "Replace the operator key" in docs/how-to/manage-keys.md.',
  ];
}

/**
 * Resolves the arguments of `trust allow`: `NODE` uses the pinned key, and `NODE=KEY` the given one. `currentKeys` maps
 * each node name to the key it currently signs with. Throws UsageError, or CommandError if a bare `NODE` has no pin or
 * signs with a different key.
 */
export function nodesToAllow(
  given: readonly string[],
  allPinned: boolean,
  pins: readonly Pin[],
  currentKeys: ReadonlyMap<string, string> = new Map(),
): AllowedNode[] {
  const pinned = new Map(pins.map(({ node, publicKey }) => [node, publicKey]));
  const named = given.map((text): { node: string; publicKey: string | undefined } => {
    const [node = "", key] = text.split("=");
    return { node: parseNodeName(node), publicKey: key === undefined ? pinned.get(node) : parsePublicKeyArgument(key) };
  });
  const unknown = named.filter(({ publicKey }) => publicKey === undefined).map(({ node }) => node);
  if (unknown.length > 0)
    throw new CommandError("unknown-key", `Consul KV has no key for ${unknown.join(", ")}. Write NODE=KEY.`);
  for (const { node, publicKey } of named) {
    const now = currentKeys.get(node) ?? publicKey;
    if (now !== publicKey && !given.some((text) => text.startsWith(`${node}=`)))
      throw new CommandError(
        "pinned-otherwise",
        `${node} now uses a key that differs from its pinned key in Consul KV. ` +
          `If you reinstalled it, write ${node}=${now}. ` +
          "If not, find out who uses that key.",
      );
  }
  const chosen = new Map(allPinned ? pinned : []);
  for (const { node, publicKey } of named) chosen.set(node, publicKey ?? "");
  return [...chosen].map(([node, publicKey]) => ({ node, publicKey }));
}
