/**
 * What was placed a moment ago counts at once, also for the other sidecars that place. Nomad and the nodes' signed
 * records show a new workload only after a moment. Until then it is in one small document in KV, which each placement
 * reads before it decides and writes after. If another sidecar was faster, Consul refuses the write, and the decision
 * is made again.
 */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { int, list, type Of, optional, text } from "../../../beacon/records/fields.js";
import { isPast } from "../../../beacon/records/record.js";
import { json, lax, named } from "../../../agents/json-fields.js";
import type { Parts } from "../parts.js";

const fields = {
  job: text,
  /** Consul's name. */
  node: text,
  cpuMhz: int(),
  memoryMb: int(),
  /** Outgoing kbit/s. Absent in those of older versions. */
  promisedKbit: optional(int()),
  atMs: int(),
};
export interface Reservation extends Of<typeof fields> {}
/** A row that is not one is left out. */
const ROWS = lax(json(list(lax(named(fields)))));

export interface Reservations {
  all: readonly Reservation[];
  /** Adds one. False: another sidecar was faster, and `all` is out of date. */
  add: (reservation: Omit<Reservation, "atMs">) => Promise<boolean>;
  /** As add(). */
  remove: (job: string) => Promise<boolean>;
}

/** By then Nomad has the allocation, and every sidecar has read it. */
const KEPT_MS = 15_000;
const RELEASE_MS = 5_000;
/** A burst of a thousand; more would be over Consul's limit of a value. */
const MAX_KEPT = 2_000;

export class ReservationStore {
  constructor(private readonly deps: Pick<Parts, "consul" | "clock" | "self" | "health">) {}

  /** Never rejects: without the right to read or write there, placements go on, and count each other later. */
  async read(signal: AbortSignal): Promise<Reservations> {
    const { consul, clock, self, health } = this.deps;
    const key = `${placementPrefix(self.nodeRef?.datacenter ?? "")}reservations`;
    try {
      const { value } = await consul.kvGet(key, { signal, consistency: "consistent" });
      const nowMs = clock.nowMs();
      const rows = ROWS.read(value === null ? "[]" : Buffer.from(value.value).toString()) ?? [];
      const stored = rows.filter((row) => row !== undefined).filter(({ atMs }) => atMs >= nowMs - KEPT_MS);
      const all = stored.filter(({ atMs }) => isPast(atMs, nowMs));
      health.up();
      const write = (next: readonly Reservation[]) =>
        consul
          .kvPut(key, JSON.stringify(next.slice(-MAX_KEPT)), { cas: value?.modifyIndex ?? "0", signal })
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

  /** For a job that was stopped: its successor must not find its place taken. Never rejects. */
  async release(job: string, signal = AbortSignal.timeout(RELEASE_MS)): Promise<void> {
    while (!signal.aborted && !(await (await this.read(signal)).remove(job)));
  }
}
