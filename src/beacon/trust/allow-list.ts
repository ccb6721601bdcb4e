/**
 * An allow-list maps node names to their public keys, and is signed with an operator's Ed25519 key. Each list has a
 * higher serial than the one before. A reader keeps the newest list that it has seen, so that nobody can replay an
 * older one to bring back a removed node. This file does no I/O: the caller stores the lists.
 */
import { ibrl } from "../../proto/messages.js";
import {
  hex,
  int,
  list,
  message,
  name,
  type RecordOf,
  optional,
  payload,
  RecordError,
  time,
  compareStrings,
} from "../../base/fields.js";
import { signedDocument, verifyDocument } from "../records/consul-documents.js";
import type { Purpose, Signed, VerifiedStatement } from "../records/envelope.js";
import { KEY_BYTES } from "../records/keys.js";
import { reject, type Rejection, type RejectReason } from "../records/rejection.js";
import { omitUndefined } from "../../base/omit-undefined.js";

const allowedNodeFields = {
  node: name,
  /** The whole public key in lower-case hex. */
  publicKey: hex(KEY_BYTES),
};
export interface AllowedNode extends RecordOf<typeof allowedNodeFields> {}

const allowListFields = {
  datacenter: name,
  /** The serial begins at 1 and rises with each edit. */
  serial: int(Number.MAX_SAFE_INTEGER, 1),
  /** The time is in Unix milliseconds on the operator's clock. It is informative only: the serial orders the lists. */
  issuedAtMs: time,
  /** Absent if the list does not expire. */
  expiresAtMs: optional(time),
  nodes: list(message(allowedNodeFields), Infinity, (a, b) => a.node < b.node),
};
export interface AllowList extends RecordOf<typeof allowListFields> {}

/** The size limit allows about 5,000 nodes, and keeps the list's document below Consul's 512 KiB for a KV value. */
export const ALLOW_LIST: Purpose<AllowList> = {
  domain: "ibrl/v1/allow-list",
  type: ibrl.v1.PayloadType.ALLOW_LIST,
  maxBytes: 320 * 1024,
  ...payload(
    () => ibrl.v1.AllowList,
    message(allowListFields, ({ nodes }) => {
      if (new Set(nodes.map(({ publicKey }) => publicKey)).size !== nodes.length)
        throw new RecordError("nodes.public_key", "two nodes have the same key");
    }),
  ),
};

/** Returns the JSON document in which the list is stored in KV and in files. */
export function allowListDocument({ record, sealed }: Signed<AllowList>): string {
  return `${signedDocument("list", readableList(record), sealed)}\n`;
}

function readableList({ datacenter, serial, issuedAtMs, expiresAtMs, nodes }: AllowList) {
  const expiresAt = expiresAtMs === undefined ? null : new Date(expiresAtMs).toISOString();
  return {
    datacenter,
    serial,
    issuedAt: new Date(issuedAtMs).toISOString(),
    expiresAt,
    nodes: nodes.map(({ node }) => node),
  };
}

/** Verifies the signature and the datacenter. The caller must check that the signer is an operator. Never throws. */
export function verifyAllowList(value: Uint8Array, datacenter: string | undefined): VerifiedStatement<AllowList> {
  const result = verifyDocument(ALLOW_LIST, value, "list", ({ record }) => readableList(record));
  if (!result.ok || datacenter === undefined || result.signed.record.datacenter === datacenter) return result;
  return reject("wrong-node", `for datacenter ${result.signed.record.datacenter}; this is ${datacenter}`);
}

export type AllowListResult = { ok: true; taken: boolean; signed: Signed<AllowList> } | AllowListRejection;
export type AllowListRejection = Rejection<RejectReason | "wrong-operator" | "unreadable">;

/** Keeps the newest valid allow-list that this reader has seen. */
export class AllowListStore {
  #current: Signed<AllowList> | undefined;
  #lastRejection: AllowListRejection | undefined;
  #keyByNode: ReadonlyMap<string, string> = new Map();

  constructor(
    /** The operators' whole public keys in lower-case hex. */
    private readonly operators: ReadonlySet<string>,
  ) {}

  get current(): Signed<AllowList> | undefined {
    return this.#current;
  }

  get hasOperator(): boolean {
    return this.operators.size > 0;
  }

  /**
   * Stores the list if an operator signed it, it is for this datacenter, and it is newer than the stored one. Never
   * throws.
   */
  offer(document: Uint8Array, datacenter: string): AllowListResult {
    const offer = this.#verify(document, datacenter);
    this.#lastRejection = offer.ok ? undefined : offer;
    return offer;
  }

  /** Returns why the last offered document was rejected, or undefined if it was accepted. */
  get lastRejection(): AllowListRejection | undefined {
    return this.#lastRejection;
  }

  keyOf(node: string): string | undefined {
    return this.#keyByNode.get(node);
  }

  #verify(document: Uint8Array, datacenter: string): AllowListResult {
    const result = verifyAllowList(document, datacenter);
    if (!result.ok) return result;
    const { signed } = result;
    if (this.operators.has(signed.key.hex)) return this.#acceptIfNewer(signed);
    return reject("wrong-operator", `signed by ${signed.key.hex}, which is not one of this reader's operator keys`);
  }

  #acceptIfNewer(signed: Signed<AllowList>): AllowListResult | Rejection {
    const stored = this.#current?.record.datacenter === signed.record.datacenter ? this.#current : undefined;
    if (stored !== undefined) {
      if (stored.hash === signed.hash) return { ok: true, taken: false, signed: stored };
      const serialStep = signed.record.serial - stored.record.serial;
      if (serialStep < 0)
        return reject(
          "superseded",
          `serial ${signed.record.serial} is older than ${stored.record.serial}, which was read before`,
        );
      if (serialStep === 0)
        return reject(
          "equivocation",
          `two lists with serial ${stored.record.serial}: ${stored.hash} and ${signed.hash}`,
        );
    }
    this.#current = signed;
    this.#keyByNode = new Map(signed.record.nodes.map(({ node, publicKey }) => [node, publicKey]));
    return { ok: true, taken: true, signed };
  }
}

/** An operator asks for these changes to the allow-list. */
export interface AllowListEdit {
  add: readonly AllowedNode[];
  /** The nodes to remove are given by name. */
  remove: readonly string[];
  /** The time is in Unix milliseconds. Null removes the expiry, and undefined keeps the current one. */
  expiresAtMs?: number | null | undefined;
}

/**
 * `before` and `after` are the node's key (in lower-case hex) in the old and the new allow-list. Each is absent if that
 * list does not have the node.
 */
export interface AllowListChange {
  node: string;
  before?: string;
  after?: string;
}

export interface EditedAllowList {
  list: AllowList;
  changes: AllowListChange[];
  /** True if the edit changed more than the serial and the time of issue. */
  differs: boolean;
}

/** Returns the next version of the list. `lastSerial` is the highest serial that any reader may have seen. */
export function editAllowList(
  before: AllowList | undefined,
  lastSerial: number,
  datacenter: string,
  edit: AllowListEdit,
  nowMs: number,
): EditedAllowList {
  const keysBefore = new Map((before?.nodes ?? []).map(({ node, publicKey }) => [node, publicKey]));
  const keysAfter = new Map(keysBefore);
  for (const { node, publicKey } of edit.add) keysAfter.set(node, publicKey);
  for (const node of edit.remove) keysAfter.delete(node);
  const names = [...new Set([...keysBefore.keys(), ...keysAfter.keys()])].sort(compareStrings);
  const changes = names
    .filter((node) => keysBefore.get(node) !== keysAfter.get(node))
    .map((node) => omitUndefined({ node, before: keysBefore.get(node), after: keysAfter.get(node) }));
  const expiresAtMs = edit.expiresAtMs === undefined ? before?.expiresAtMs : (edit.expiresAtMs ?? undefined);
  const nodes = names.flatMap((node) => {
    const publicKey = keysAfter.get(node);
    return publicKey === undefined ? [] : [{ node, publicKey }];
  });
  return {
    list: omitUndefined({ datacenter, serial: lastSerial + 1, issuedAtMs: nowMs, expiresAtMs, nodes }),
    changes,
    differs: before === undefined || changes.length > 0 || expiresAtMs !== before.expiresAtMs,
  };
}
