/**
 * Persists a federation's members in the KV of the Consul cluster that its servers use. A restarted server and the
 * other servers read them from there and verify them again. Writing every statement would overload Raft, so a member is
 * written when it or its epoch is new, and then once a minute.
 */
import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import { parseDocument, FEDERATION_NODES_PREFIX, federationNodeKey } from "../../beacon/records/consul-documents.js";
import type { VerifiedMember } from "./record.js";
import type { Clock } from "../../runtime/clock.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import { rejectIfFilteredByAcl } from "../../agents/consul/complete-read.js";
import { VerificationCache } from "../../sidecar/watch/records/verification-cache.js";
import type { MemberStore } from "./member-store.js";
import { toBase64 } from "../../base/fields.js";
import * as json from "../../base/json/json-fields.js";

const READ_INTERVAL_MS = 5_000;
const MEMBER_WRITE_INTERVAL_MS = 60_000;
/** The store syncs with KV once per second, so this many writes stay well below what Consul's Raft log can take. */
const MAX_WRITES_PER_SYNC = 16;
/** The store yields after verifying this many members, because the event loop also serves their calls. */
const VERIFY_BATCH_SIZE = 16;

const memberDocument = json.object({
  sealedBeacon: json.at("beacon", json.bytes),
  sealedAttestation: json.at("attestation", json.bytes),
});

export interface FederationKvStoreDeps {
  consul: Pick<ConsulApi, "kvList" | "kvPut">;
  memberStore: MemberStore;
  clock: Pick<Clock, "monoMs">;
}

export class FederationKvStore {
  /** The members' statements that are waiting to be written to KV, by KV key. */
  readonly #unwrittenMembers = new Map<string, VerifiedMember>();
  /** The map records the last write of each KV key. */
  readonly #lastWrites = new Map<string, { epoch: number; atMs: number }>();
  #seenDocuments = new VerificationCache<{ ok: true }>();
  #nextReadMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: FederationKvStoreDeps) {}

  enqueue(member: VerifiedMember): void {
    this.#unwrittenMembers.set(federationNodeKey(member.beacon.record), member);
  }

  /** Makes the next read verify all documents again, because a new allow-list can admit nodes that were refused. */
  invalidateReadCache(): void {
    this.#seenDocuments = new VerificationCache();
  }

  /**
   * Reads KV if that is due, then writes pending members. Rejects with ConsulError; the server then keeps serving from
   * memory.
   */
  async sync(signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    if (clock.monoMs() >= this.#nextReadMs) {
      await this.read(signal);
      this.#nextReadMs = clock.monoMs() + READ_INTERVAL_MS;
    }
    await this.write(signal);
  }

  /** Passes new and changed documents in KV to the member store. Rejects with ConsulError. */
  async read(signal: AbortSignal): Promise<void> {
    const { value } = await rejectIfFilteredByAcl(
      this.deps.consul.kvList(FEDERATION_NODES_PREFIX, { signal, maxValueBytes: 16 * 1024 }),
      "kv.list",
      `key:read below "${FEDERATION_NODES_PREFIX}"`,
    );
    let verified = 0;
    for (const { key, value: document } of value) {
      const { isNew } = this.#seenDocuments.read(key, [document], () => {
        const member = parseDocument(document, memberDocument);
        if (member !== null) this.deps.memberStore.adopt(member);
        return { ok: true };
      });
      if (isNew && (verified += 1) % VERIFY_BATCH_SIZE === 0) await yieldToEventLoop();
    }
    this.#seenDocuments.keepOnly(new Set(value.map(({ key }) => key)));
  }

  /** Writes at most MAX_WRITES_PER_SYNC of the members that are due. Rejects with ConsulError. */
  async write(signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    let writes = 0;
    for (const [key, member] of this.#unwrittenMembers) {
      const { epoch } = member.beacon.record;
      const last = this.#lastWrites.get(key);
      if (last?.epoch === epoch && clock.monoMs() - last.atMs < MEMBER_WRITE_INTERVAL_MS) continue;
      if ((writes += 1) > MAX_WRITES_PER_SYNC) return;
      await consul.kvPut(key, kvDocumentOf(member), { signal });
      this.#lastWrites.set(key, { epoch, atMs: clock.monoMs() });
      if (this.#unwrittenMembers.get(key) === member) this.#unwrittenMembers.delete(key);
    }
  }
}

function kvDocumentOf({ beacon, attestation }: VerifiedMember): string {
  const { node, datacenter, epoch, sequence, issuedAtMs } = beacon.record;
  return JSON.stringify(
    {
      v: 1,
      node,
      datacenter,
      beaconId: beacon.beaconId,
      epoch,
      sequence,
      issuedAt: new Date(issuedAtMs).toISOString(),
      beacon: toBase64(beacon.sealed),
      attestation: toBase64(attestation.sealed),
    },
    null,
    1,
  );
}
