/**
 * Reserves a node's capacity for a new workload, so that all placing sidecars account for it at once. Nomad and the
 * nodes' signed records show a new workload only after a delay. Until then it is listed in one small KV document, which
 * each placement reads before it decides and then writes with check-and-set. If another sidecar was faster, the write
 * fails and the decision is made again.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { optional, type RecordOf } from "../../../base/fields.js";
import { isNotInFuture } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import type { Self } from "../../../sidecar/self/self.js";
import { count, jsonString, lenient, object, string, validItems } from "../../../base/json/json-fields.js";

const reservationFields = {
  job: string,
  /** The job was placed on the node with this name in Consul. */
  node: string,
  cpuMhz: count,
  memoryMb: count,
  /** The job reserves this much outgoing bandwidth, in kbit/s. An absent value counts as 0. */
  promisedKbit: optional(count),
  atMs: count,
};
export interface Reservation extends RecordOf<typeof reservationFields> {}
/** The codec reads the KV document, and leaves out each malformed row. */
const RESERVATIONS_CODEC = lenient(jsonString(validItems(object(reservationFields))));

/**
 * A snapshot holds the reservations as they were read from KV. `add` and `remove` succeed only if nobody has written
 * since.
 */
export interface ReservationSnapshot {
  all: readonly Reservation[];
  /** Adds a reservation. Resolves with false if another sidecar has written first, which makes `all` out of date. */
  add: (reservation: Omit<Reservation, "atMs">) => Promise<boolean>;
  /** Removes the job's reservation. Resolves with false if another sidecar has written first. */
  remove: (job: string) => Promise<boolean>;
}

/** A reservation expires after this time, by which Nomad has the allocation and every sidecar has read it. */
const RESERVATION_TTL_MS = 15_000;
const RELEASE_TIMEOUT_MS = 5_000;
/**
 * The limit is enough for a burst of a thousand spawns, and keeps the document below Consul's size limit for a value.
 */
const MAX_RESERVATIONS = 2_000;

export interface ReservationStoreDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "nodeRef">;
  /** The store logs here whether it can read and write its KV document. */
  health: Pick<HealthLog, "up" | "down">;
}

export class ReservationStore {
  constructor(private readonly deps: ReservationStoreDeps) {}

  /**
   * Never rejects. If KV cannot be read or written, placement continues without reservations until Nomad shows the
   * jobs.
   */
  async read(signal: AbortSignal): Promise<ReservationSnapshot> {
    const { consul, clock, self, health } = this.deps;
    const key = `${placementPrefix(self.nodeRef?.datacenter ?? "")}reservations`;
    try {
      const { value } = await consul.kvGet(key, { signal, consistency: "consistent" });
      const nowMs = clock.nowMs();
      const rows = RESERVATIONS_CODEC.read(value === null ? "[]" : Buffer.from(value.value).toString()) ?? [];
      const stored = rows.filter(({ atMs }) => atMs >= nowMs - RESERVATION_TTL_MS);
      const all = stored.filter(({ atMs }) => isNotInFuture(atMs, nowMs));
      health.up();
      const write = (next: readonly Reservation[]) =>
        consul
          .kvPut(key, JSON.stringify(next.slice(-MAX_RESERVATIONS)), { cas: value?.modifyIndex ?? "0", signal })
          .catch((error: unknown) => {
            health.down(error);
            return true;
          });
      const without = (job: string) => stored.filter((one) => one.job !== job);
      return {
        all,
        add: (reservation) => write([...without(reservation.job), { ...reservation, atMs: clock.nowMs() }]),
        remove: async (job) => without(job).length === stored.length || write(without(job)),
      };
    } catch (error) {
      health.down(error);
      return { all: [], add: async () => true, remove: async () => true };
    }
  }

  /** Removes the reservation of a stopped job, so that its successor can use the capacity. Never rejects. */
  async release(job: string, signal = AbortSignal.timeout(RELEASE_TIMEOUT_MS)): Promise<void> {
    while (!signal.aborted && !(await (await this.read(signal)).remove(job)));
  }
}
