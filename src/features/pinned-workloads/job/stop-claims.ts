/**
 * Hands out stop timeouts on Nomad clients before 1.10.2, where no two may be equal (client-stops.ts). Nomad shows a
 * timeout only once its allocation exists. Until then it is claimed in one KV document, which all placing sidecars write
 * with check-and-set.
 */
import pLimit from "p-limit";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { array, count, jsonString, lenient, object, string } from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { RecordOf } from "../../../base/fields.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import { uniqueStopTimeoutMs } from "./client-stops.js";

const claimFields = { job: string, nomadNodeId: string, afterMs: count, atMs: count };
type Claim = RecordOf<typeof claimFields>;
const CLAIMS_CODEC = lenient(jsonString(array(object(claimFields))));

/** A claim outlasts a move, and a spawn with the default timeout. */
const CLAIM_TTL_MS = 60_000;
/** The limit keeps the document below Consul's size limit for a value. */
const MAX_CLAIMS = 2_000;
const RELEASE_TIMEOUT_MS = 5_000;

export interface StopClaimsDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  clock: Pick<Clock, "nowMs">;
  self: Pick<Self, "nodeRef">;
}

export class StopClaims {
  /** A sidecar's own updates take turns, because a failed check-and-set is a Raft write too. */
  readonly #mutex = pLimit(1);

  constructor(private readonly deps: StopClaimsDeps) {}

  /**
   * Claims the shortest timeout from `minMs` on that is not too close to `takenMs` or to another job's claim on this
   * client. It replaces the job's earlier claim. Rejects with ConsulError.
   */
  async claim(
    { job, nomadNodeId }: Pick<Claim, "job" | "nomadNodeId">,
    minMs: number,
    takenMs: readonly number[],
    signal: AbortSignal,
  ): Promise<number> {
    let afterMs = minMs;
    const choose = (others: readonly Claim[]): Claim => {
      const claimedMs = others.filter((other) => other.nomadNodeId === nomadNodeId).map((other) => other.afterMs);
      afterMs = uniqueStopTimeoutMs(minMs, [...takenMs, ...claimedMs]);
      return { job, nomadNodeId, afterMs, atMs: this.deps.clock.nowMs() };
    };
    await this.#replace(job, choose, signal);
    return afterMs;
  }

  /** Frees the claim of a job that was not registered. Never rejects, because the claim also expires. */
  async release(job: string): Promise<void> {
    await this.#replace(job, () => undefined, AbortSignal.timeout(RELEASE_TIMEOUT_MS)).catch(() => {});
  }

  #replace(job: string, choose: (others: readonly Claim[]) => Claim | undefined, signal: AbortSignal): Promise<void> {
    const { consul, clock, self } = this.deps;
    const key = `${placementPrefix(self.nodeRef?.datacenter ?? "")}stop-timeouts`;
    return this.#mutex(async () => {
      for (;;) {
        const { value } = await consul.kvGet(key, { signal, consistency: "consistent" });
        const stored = CLAIMS_CODEC.read(value === null ? "[]" : Buffer.from(value.value).toString()) ?? [];
        const others = stored.filter((one) => one.job !== job && Math.abs(clock.nowMs() - one.atMs) < CLAIM_TTL_MS);
        const own = choose(others);
        if (own === undefined && others.length === stored.length) return;
        const document = JSON.stringify(others.concat(own ?? []).slice(-MAX_CLAIMS));
        if (await consul.kvPut(key, document, { cas: value?.modifyIndex ?? "0", signal })) return;
      }
    });
  }
}
