/**
 * A federation's nodes in the KV of the Consul cluster that it runs on. After a restart, and on the network's other
 * servers, they are read from there and verified again. A node is written if it or its epoch is new, and then once a
 * minute: each statement would be too many writes.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { documentFields, NETWORK_PREFIX, networkKey } from "../../beacon/records/consul-documents.js";
import type { Member } from "./record.js";
import type { Clock } from "../../runtime/clock.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import { requireComplete } from "../../agents/consul/complete-read.js";
import { ReceivedRecords } from "../../sidecar/watch/received-records.js";
import type { MemberStore } from "./member-store.js";

const READ_EVERY_MS = 5_000;
const WRITE_EVERY_MS = 60_000;
/** Each second; well below what Raft can take. */
const WRITES_A_TURN = 16;
/** Verified between two turns of the event loop, which also serves the members. */
const BATCH = 16;

export class NetworkStore {
  /** By KV key: not written yet. */
  readonly #due = new Map<string, Member>();
  /** By KV key: the last write. */
  readonly #written = new Map<string, { epoch: number; atMs: number }>();
  #read = new ReceivedRecords<{ ok: true }>();
  #nextReadMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly deps: {
      consul: Pick<ConsulApi, "kvList" | "kvPut">;
      memberStore: MemberStore;
      clock: Pick<Clock, "monoMs">;
    },
  ) {}

  offer(member: Member): void {
    this.#due.set(networkKey(member.beacon.record), member);
  }

  /** After a change of the allow-lists: nodes that were refused may be accepted now. */
  lookAgain(): void {
    this.#read = new ReceivedRecords();
  }

  /** Each second. Rejects with ConsulError: without Consul the network continues from memory. */
  async turn(signal: AbortSignal): Promise<void> {
    const { clock } = this.deps;
    if (clock.monoMs() >= this.#nextReadMs) {
      await this.read(signal);
      this.#nextReadMs = clock.monoMs() + READ_EVERY_MS;
    }
    await this.write(signal);
  }

  /** Rejects with ConsulError. */
  async read(signal: AbortSignal): Promise<void> {
    const { value } = await requireComplete(
      this.deps.consul.kvList(NETWORK_PREFIX, { signal, maxValueBytes: 16 * 1024 }),
      "kv.list",
      `key:read below "${NETWORK_PREFIX}"`,
    );
    let verified = 0;
    for (const { key, value: document } of value) {
      const { isNew } = this.#read.read(key, [document], () => {
        const { beacon, attestation } = documentFields(document);
        if (typeof beacon === "string" && typeof attestation === "string")
          this.deps.memberStore.adopt({
            sealedBeacon: Buffer.from(beacon, "base64"),
            sealedAttestation: Buffer.from(attestation, "base64"),
          });
        return { ok: true };
      });
      if (isNew && (verified += 1) % BATCH === 0) await nextTurn();
    }
    this.#read.keepOnly(new Set(value.map(({ key }) => key)));
  }

  /** As many as can be written in a turn. Rejects with ConsulError. */
  async write(signal: AbortSignal): Promise<void> {
    const { consul, clock } = this.deps;
    let writes = 0;
    for (const [key, member] of this.#due) {
      const { epoch } = member.beacon.record;
      const last = this.#written.get(key);
      if (last?.epoch === epoch && clock.monoMs() - last.atMs < WRITE_EVERY_MS) continue;
      if ((writes += 1) > WRITES_A_TURN) return;
      await consul.kvPut(key, documentOf(member), { signal });
      this.#written.set(key, { epoch, atMs: clock.monoMs() });
      if (this.#due.get(key) === member) this.#due.delete(key);
    }
  }
}

function documentOf({ beacon, attestation }: Member): string {
  const { node, datacenter, epoch, sequence, issuedAtMs } = beacon.record;
  const base64 = (bytes: Uint8Array) => Buffer.from(bytes).toString("base64");
  return JSON.stringify(
    {
      v: 1,
      node,
      datacenter,
      beaconId: beacon.beaconId,
      epoch,
      sequence,
      issuedAt: new Date(issuedAtMs).toISOString(),
      beacon: base64(beacon.sealed),
      attestation: base64(attestation.sealed),
    },
    null,
    1,
  );
}
