/**
 * Keeps where each policy's targets were and when they moved, and stores that in Consul KV for the next leader. Without
 * the value, a leader takes the first places that it finds: it misses a failover, and accepts a lone instance that warns.
 */
import type { Logger } from "pino";
import { type ConsulApi, ConsulError } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { DnsNames } from "../../placement/targets/ways/dns-name.js";
import { storedMoves, TargetMoves } from "./target-moves.js";

type Entry = ReturnType<typeof entry.read>;
const entry = json.object({ policy: json.text, moves: storedMoves });
const storedHistory = json.property("policies", json.validItems(entry));

export function targetHistoryKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}target-history`;
}

export interface TargetHistoryDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;
  dns: Pick<DnsNames, "resumeFrom">;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "warn">;
}

/** An instance lasts for one term as the leader. It outlasts a failed round, which often comes with a failover. */
export class TargetHistory {
  readonly #byPolicy = new Map<string, TargetMoves>();
  /** The entries in Consul as JSON, or undefined until they have been read. */
  #stored: string | undefined;
  #isWriting = false;
  #isFailing = false;

  constructor(private readonly deps: TargetHistoryDeps) {}

  of(policy: string): TargetMoves {
    return this.#byPolicy.getOrInsertComputed(policy, () => new TargetMoves());
  }

  /** Forgets all other policies. */
  retain(policies: readonly string[]): void {
    for (const policy of this.#byPolicy.keys()) if (!policies.includes(policy)) this.#byPolicy.delete(policy);
  }

  /** Reads the earlier leader's value once. An invalid one counts as empty, and the next call repeats a failed read. */
  async load(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, dns, clock } = this.deps;
    if (this.#stored !== undefined) return;
    try {
      const { value } = await consul.kvGet(targetHistoryKey(datacenter), { signal });
      for (const { policy, moves } of json.parse(value?.value, storedHistory) ?? []) {
        this.of(policy).restore(moves, clock.monoMs(), clock.nowMs());
        for (const { selector, places } of moves.targets) dns.resumeFrom(selector, places);
      }
      this.#stored = value === null ? serialize([]) : Buffer.from(value.value).toString();
      this.#isFailing = false;
    } catch (error) {
      if (!(error instanceof ConsulError) || signal.aborted) throw error;
      this.#warnOnce(error, "cannot read the target locations that the previous leader stored");
    }
  }

  /** Writes only if something has changed. Never rejects, and the next call repeats a failed write. */
  async store(datacenter: string, signal: AbortSignal): Promise<void> {
    const { consul, stillLeads } = this.deps;
    const entries = this.#entries();
    const value = serialize(entries);
    if (this.#stored === undefined || this.#stored === value || this.#isWriting) return;
    this.#isWriting = true;
    try {
      if (!(await stillLeads(signal))) return;
      if (entries.length === 0) await consul.kvDelete(targetHistoryKey(datacenter), { signal });
      else await consul.kvPut(targetHistoryKey(datacenter), value, { signal });
      this.#stored = value;
      this.#isFailing = false;
    } catch (error) {
      if (!signal.aborted) this.#warnOnce(error, "cannot store the target locations for the next leader");
    } finally {
      this.#isWriting = false;
    }
  }

  #entries(): Entry[] {
    return [...this.#byPolicy].flatMap(([policy, history]) => {
      const moves = history.toStored();
      return moves === undefined ? [] : { policy, moves };
    });
  }

  #warnOnce(error: unknown, message: string): void {
    if (!this.#isFailing) this.deps.logger.warn({ error: errorMessage(error) }, message);
    this.#isFailing = true;
  }
}

function serialize(policies: readonly Entry[]): string {
  return JSON.stringify({ policies });
}
