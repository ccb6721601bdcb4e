/** Decides whether a Nomad token may read the jobs that a sidecar knows, which are those of every namespace. */
import { hash } from "node:crypto";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";

export interface NomadReadersDeps {
  nomad: Pick<NomadConnection, "checkToken" | "mayListAllJobs">;
  clock: Pick<Clock, "monoMs">;
}

/** A check costs Nomad one request for each namespace, and a watching command calls every few seconds. */
const ADMISSION_TTL_MS = 60_000;

export class NomadReaders {
  /** The monotonic time at which each admission ends, by the hash of its token. */
  readonly #admitted = new Map<string, number>();

  constructor(private readonly deps: NomadReadersDeps) {}

  /** Returns the reason why the token may not read, or undefined if it may. It never rejects. */
  async refusalOf(token: string, signal?: AbortSignal): Promise<string | undefined> {
    const monoMs = this.deps.clock.monoMs();
    for (const [key, untilMs] of this.#admitted) if (untilMs <= monoMs) this.#admitted.delete(key);
    const key = hash("sha256", token);
    if (this.#admitted.has(key)) return undefined;
    const refusal = await this.#askNomad(token, signal).catch(
      (error: unknown) => `Nomad cannot check your token: ${errorMessage(error)}`,
    );
    if (refusal === undefined) this.#admitted.set(key, monoMs + ADMISSION_TTL_MS);
    return refusal;
  }

  async #askNomad(token: string, signal?: AbortSignal): Promise<string | undefined> {
    const { nomad } = this.deps;
    const check = await nomad.checkToken(token, signal);
    if (!check.known) return NOMAD_REFUSALS[check.reason];
    return (await nomad.mayListAllJobs(token, signal))
      ? undefined
      : "your Nomad token may not list the jobs of every namespace";
  }
}

export const NOMAD_REFUSALS = {
  "no-acl": "Nomad has no ACLs, so that it cannot check tokens",
  refused: "Nomad does not know this token",
};
