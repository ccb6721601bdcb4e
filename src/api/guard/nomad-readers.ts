/** Decides whether a Nomad token may read the jobs that a sidecar knows, which are those of every namespace. */
import { hash } from "node:crypto";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import type { Clock } from "../../runtime/clock.js";

export interface NomadReadersDeps {
  nomad: Pick<NomadConnection, "checkToken" | "mayListAllJobs">;
  clock: Pick<Clock, "monoMs">;
}

/** A check costs Nomad one request for each namespace, and a watching command calls every few seconds. */
const ADMISSION_TTL_MS = 60_000;
/** A refusal ends sooner, because its user may be correcting the token's policy. */
const REFUSAL_TTL_MS = 10_000;

export class NomadReaders {
  /** Each result of a check and the monotonic time at which it ends, by the hash of its token. */
  readonly #results = new Map<string, { refusal: string | undefined; untilMs: number }>();

  constructor(private readonly deps: NomadReadersDeps) {}

  /** Returns the reason why the token may not read, or undefined if it may. Rejects if Nomad cannot check the token. */
  async refusalOf(token: string, signal?: AbortSignal): Promise<string | undefined> {
    const monoMs = this.deps.clock.monoMs();
    for (const [key, { untilMs }] of this.#results) if (untilMs <= monoMs) this.#results.delete(key);
    const key = hash("sha256", token);
    const known = this.#results.get(key);
    if (known !== undefined) return known.refusal;
    const refusal = await this.#askNomad(token, signal);
    this.#results.set(key, { refusal, untilMs: monoMs + (refusal === undefined ? ADMISSION_TTL_MS : REFUSAL_TTL_MS) });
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
