/**
 * Holds the newest verified statement of each member in a federation server's memory. The member clusters' signed
 * allow-lists say which key may sign for which node, and so also bound that memory.
 */
import type { NodeView } from "../../beacon/trust/node-view.js";
import { ATTESTATION } from "../../beacon/trust/attestation.js";
import type { AllowList } from "../../beacon/trust/allow-list.js";
import {
  BEACON,
  rejectIfExpired,
  readUnverifiedKey,
  rejectIfOutOfOrder,
  signRecord,
} from "../../beacon/records/envelope.js";
import { merkleTree } from "../../base/merkle.js";
import {
  type KeyPair,
  merkleLeafOf,
  type VerifiedMember,
  FEDERATION_ROOT,
  verifyMember,
  type MemberStatement,
  remoteNodeView,
} from "./record.js";
import { compareRecordOrder } from "../../beacon/records/record.js";
import type { RejectReason } from "../../beacon/records/rejection.js";
import type { Clock } from "../../runtime/clock.js";
import type { NodeRef } from "../../sidecar/self/self.js";
import type { Nonces } from "./nonces.js";

/**
 * A federation server refuses a member's signed statement for one of these reasons. service.ts detects `flood`, and
 * MemberStore detects the others.
 */
export const FEDERATION_REFUSALS = [
  "oversized",
  "malformed-envelope",
  "wrong-purpose",
  "bad-key",
  "bad-signature",
  "malformed-payload",
  "wrong-node",
  "issued-in-future",
  "expired",
  "superseded",
  "equivocation",
  "unknown-node",
  "wrong-nonce",
  "replay",
  "flood",
] as const satisfies readonly (RejectReason | "wrong-nonce" | "replay" | "flood")[];
export type FederationRefusal = (typeof FEDERATION_REFUSALS)[number];

type AcceptResult = { ok: true; member: VerifiedMember } | { ok: false; reason: FederationRefusal; detail: string };

export interface ListedMembers {
  sealedRoot: Uint8Array;
  /** The members are sorted by datacenter and node, which is the order of the Merkle leaves. */
  members: readonly { member: VerifiedMember; proof: readonly Uint8Array[] }[];
}

/** The signed list of members is cached for this long, so that many requests share one signature. */
const LIST_CACHE_TTL_MS = 1_000;

export interface MemberStoreDeps {
  lists: readonly AllowList[];
  nonces: Nonces;
  identity: KeyPair;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export class MemberStore {
  /** The node that each admitted public key (hex) may sign for. */
  #nodeByKey: ReadonlyMap<string, NodeRef> = new Map();
  readonly #members = new Map<string, VerifiedMember>();
  #cachedList: { atMs: number; listing: ListedMembers } | undefined;

  constructor(private readonly deps: MemberStoreDeps) {
    this.setAllowLists(deps.lists);
  }

  /** Replaces the allow-lists. Nodes that are on none of them are forgotten and refused. */
  setAllowLists(lists: readonly AllowList[]): void {
    this.#nodeByKey = new Map(
      lists.flatMap(({ datacenter, nodes }) =>
        nodes.map(({ node, publicKey }) => [publicKey, { node, datacenter }] as const),
      ),
    );
    for (const [key, { beacon }] of this.#members) {
      const admitted = this.#nodeByKey.get(key);
      if (admitted?.node !== beacon.record.node || admitted.datacenter !== beacon.record.datacenter)
        this.#members.delete(key);
    }
    this.#cachedList = undefined;
  }

  /** Returns all public keys on the allow-lists, in hex. */
  get admittedKeys(): ReadonlySet<string> {
    return new Set(this.#nodeByKey.keys());
  }

  /** Verifies and stores a member's statement, which must contain a fresh nonce of this server. Never throws. */
  accept(statement: MemberStatement): AcceptResult {
    const result = this.#verify(statement);
    if (!result.ok) return result;
    const { member } = result;
    if (!this.deps.nonces.isFresh(member.attestation.record.nonce))
      return refuse("wrong-nonce", "the attestation has no nonce of this server, or an expired one");
    const previous = this.#members.get(member.beacon.key.hex);
    if (previous !== undefined) {
      if (member.beacon.hash === previous.beacon.hash) return refuse("replay", "this record was sent before");
      const fault = rejectIfOutOfOrder(previous.beacon, member.beacon);
      if (fault !== undefined) return refuse(fault.reason as FederationRefusal, fault.detail);
    }
    this.#members.set(member.beacon.key.hex, member);
    return result;
  }

  /** Stores a statement read from KV if it is valid and newer, and returns whether it did. Its nonce is not checked. */
  adopt(statement: MemberStatement): boolean {
    const result = this.#verify(statement);
    if (!result.ok) return false;
    const { beacon } = result.member;
    const previous = this.#members.get(beacon.key.hex);
    if (previous !== undefined && compareRecordOrder(beacon.record, previous.beacon.record) <= 0) return false;
    this.#members.set(beacon.key.hex, result.member);
    return true;
  }

  /** Returns all members whose beacon has not expired, with Merkle proofs under a signed root. */
  list(): ListedMembers {
    const { clock, identity } = this.deps;
    const monoMs = clock.monoMs();
    if (this.#cachedList !== undefined && monoMs - this.#cachedList.atMs < LIST_CACHE_TTL_MS)
      return this.#cachedList.listing;
    const nowMs = clock.nowMs();
    const live = [...this.#members.values()]
      .filter(({ beacon: { record } }) => rejectIfExpired(record, nowMs) === undefined)
      .sort((a, b) => (sortKey(a.beacon.record) < sortKey(b.beacon.record) ? -1 : 1));
    const { root, proofs } = merkleTree(live.map(merkleLeafOf));
    const listing = {
      sealedRoot: signRecord(FEDERATION_ROOT, { issuedAtMs: nowMs, count: live.length, root }, identity),
      members: live.map((member, i) => ({ member, proof: proofs[i] ?? [] })),
    };
    this.#cachedList = { atMs: monoMs, listing };
    return listing;
  }

  views(trust: "federated" | "pinned"): NodeView[] {
    return this.list().members.map(({ member: { beacon } }) => remoteNodeView(beacon, trust));
  }

  /** Checks the allow-lists before the signatures, so that an unknown key costs no verification. */
  #verify(statement: MemberStatement): AcceptResult {
    const { sealedBeacon, sealedAttestation } = statement;
    if (sealedBeacon.length > BEACON.maxBytes || sealedAttestation.length > ATTESTATION.maxBytes) {
      return refuse(
        "oversized",
        `${sealedBeacon.length} and ${sealedAttestation.length} bytes; at most ${BEACON.maxBytes} and ${ATTESTATION.maxBytes}`,
      );
    }
    const key = readUnverifiedKey(BEACON, sealedBeacon);
    if (key === null) return refuse("malformed-envelope", "not a signed beacon");
    const admitted = this.#nodeByKey.get(key.toHex());
    if (admitted === undefined) return refuse("unknown-node", "the key is on no allow-list of this network");
    const result = verifyMember(statement, { nowMs: this.deps.clock.nowMs(), ...admitted });
    // The cast is safe because FEDERATION_REFUSALS has every reason that this verification gives.
    return result.ok ? result : refuse(result.reason as FederationRefusal, result.detail);
  }
}

function refuse(reason: FederationRefusal, detail: string): AcceptResult {
  return { ok: false, reason, detail };
}

function sortKey({ datacenter, node }: NodeRef): string {
  return `${datacenter}/${node}`;
}
