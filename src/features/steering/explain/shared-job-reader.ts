/** Reads jobs for a sidecar's callers. `cluster explain` asks about each job in turn, and all of them need the same clients. */
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import type { Clock } from "../../../runtime/clock.js";
import { SharedReadQueue } from "../../placement/stored-records.js";
import { type ClientsById, type ClusterFacts, RankedJobReader, type RankedJobReaderDeps } from "./job-reader.js";
import type { RankedJob } from "./ranked-job.js";

export interface SharedJobReaderDeps extends RankedJobReaderDeps {
  /** Rejects with ConsulError. */
  facts: () => Promise<ClusterFacts>;
  clock: Pick<Clock, "monoMs">;
}

/** The lists of clients are shared for this long. A job, its allocations and their health are read for each request. */
const SHARED_FOR_MS = 5_000;
/** Reading the details of 1,000 clients can take longer than the lists are shared. */
const DETAILS_SHARED_FOR_MS = 60_000;

export class SharedJobReader {
  readonly #queue = new SharedReadQueue<RankedJob | undefined>();
  #reader: RankedJobReader | undefined;
  #createdAtMs = -Infinity;
  #details: { byId: ClientsById; atMs: number } | undefined;

  constructor(private readonly deps: SharedJobReaderDeps) {}

  /** Returns undefined if Nomad has no such job. Rejects with NomadError or ConsulError. */
  read(name: JobName, signal?: AbortSignal): Promise<RankedJob | undefined> {
    return this.#queue.read(jobKey(name), () => this.#readNow(name), signal);
  }

  async #readNow(name: JobName): Promise<RankedJob | undefined> {
    const nowMs = this.deps.clock.monoMs();
    if (this.#reader === undefined || nowMs - this.#createdAtMs >= SHARED_FOR_MS) {
      if (this.#details === undefined || nowMs - this.#details.atMs >= DETAILS_SHARED_FOR_MS)
        this.#details = { byId: new Map(), atMs: nowMs };
      this.#reader = new RankedJobReader(this.deps, await this.deps.facts(), this.#details.byId);
      this.#createdAtMs = nowMs;
    }
    try {
      return await this.#reader.read(name);
    } catch (error) {
      // The reader would repeat the error of a failed list.
      this.#reader = undefined;
      this.#details = undefined;
      throw error;
    }
  }
}
