/** Keeps `hypercore install` and `uninstall` from changing the metadata, eligibility or volumes of a held client. */
import { jobKey } from "../../agents/nomad/job-name.js";
import { type Hold, type HoldableClient, holdsOn, type StuckJob } from "../../agents/nomad/steering/stuck-job.js";
import type { Clock } from "../../runtime/clock.js";
import type { Connections } from "./connections.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "./names.js";

/** Changing a thousand clients takes minutes, in which an update can fail. */
const MAX_CHECK_AGE_MS = 3_000;

type Cluster = Pick<Connections, "nomad" | "namespace">;

/** Leaves out the install's own jobs, because both commands are a way to repair those. Rejects with NomadError. */
export async function readStuckJobs({ nomad, namespace }: Cluster): Promise<StuckJob[]> {
  const isOwn = (job: StuckJob) => job.namespace === namespace && [SIDECAR_JOB, CONTROLLER_JOB].includes(job.jobId);
  return (await nomad.stuckJobs()).filter((job) => !isOwn(job));
}

export class HeldClients {
  #check: { stuck: Promise<StuckJob[]>; endsAtMs: number } | undefined;
  /** The holds that have prevented a change, by job. */
  readonly #met = new Map<string, { job: StuckJob; clients: Map<string, HoldableClient> }>();

  constructor(
    private readonly cluster: Cluster,
    private readonly clock: Pick<Clock, "monoMs">,
  ) {}

  /** Call this method just before a change of the client, and skip the change if it returns true. Rejects with NomadError. */
  async isHeld(clientId: string): Promise<boolean> {
    const stuck = await this.#stuckJobs();
    const client = stuck.length === 0 ? undefined : await this.cluster.nomad.clientDetails(clientId);
    if (client === undefined) return false;
    const holds = holdsOn([client], stuck);
    for (const { job } of holds) {
      const clients = this.#met.get(jobKey(job))?.clients ?? new Map<string, HoldableClient>();
      this.#met.set(jobKey(job), { job, clients: clients.set(clientId, client) });
    }
    return holds.length > 0;
  }

  /** Returns the holds for which isHeld() has returned true. */
  holds(): Hold[] {
    return [...this.#met.values()].map(({ job, clients }) => ({ job, clients: [...clients.values()] }));
  }

  /** Concurrent changes share one check. */
  #stuckJobs(): Promise<StuckJob[]> {
    const monoMs = this.clock.monoMs();
    if (this.#check === undefined || monoMs >= this.#check.endsAtMs)
      this.#check = { stuck: readStuckJobs(this.cluster), endsAtMs: monoMs + MAX_CHECK_AGE_MS };
    return this.#check.stuck;
  }
}
