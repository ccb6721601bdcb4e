/** Finds empty clients beside full ones, which a table of even jobs does not show. */
import { NomadError } from "../../../agents/nomad/api.js";
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import { isIbrlJob } from "../../../agents/nomad/steering/selection.js";
import { groupByKey } from "../../../base/group-by.js";
import { firstNamesText } from "../../../beacon/diagnosis/summary/own-failures.js";
import type { RankedJob } from "../../../features/steering/explain/ranked-job.js";

/** The shares of a client's CPU or memory that its allocations reserve. An empty client can still run system and batch jobs. */
const RESERVED_RATIO = { full: 0.8, empty: 0.5 };
const MAX_NAMES = 3;

export type LoadReader = Pick<NomadConnection, "capacities" | "reservedWork"> & {
  steering: Pick<NomadConnection["steering"], "clients" | "client">;
};

/** Takes the jobs of all namespaces. Returns undefined if there is no such client, or if Nomad does not show the load. */
export async function readEmptyClientsNote(nomad: LoadReader, jobs: readonly RankedJob[]): Promise<string | undefined> {
  try {
    return await readNote(nomad, jobs);
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    return undefined;
  }
}

async function readNote(nomad: LoadReader, jobs: readonly RankedJob[]): Promise<string | undefined> {
  const copies = jobs.flatMap((job) => (isIbrlJob(job) ? [] : job.groups.flatMap((group) => group.copies)));
  const used = new Set(copies.map(({ clientId }) => clientId));
  const clients = (await nomad.steering.clients()).filter(({ isReady, isEligible }) => isReady && isEligible);
  // The list of all reservations is long, so it is read only if a client might be empty.
  if (used.size === 0 || clients.every(({ id }) => used.has(id))) return undefined;
  const capacities = await nomad.capacities();
  const work = groupByKey(await nomad.reservedWork(), ({ nodeId }) => nodeId);
  const ratioOf = (id: string, resource: "cpuMhz" | "memoryMb") =>
    (work.get(id) ?? []).reduce((sum, one) => sum + one[resource], 0) / (capacities.get(id)?.[resource] || Infinity);
  const loadOf = (id: string) => Math.max(ratioOf(id, "cpuMhz"), ratioOf(id, "memoryMb"));
  const allFull = clients.filter(({ id }) => loadOf(id) > RESERVED_RATIO.full);
  const allEmpty = clients.filter(({ id }) => !used.has(id) && loadOf(id) < RESERVED_RATIO.empty);
  // No job can use the clients of another node pool.
  const sharingPoolWith = (others: typeof clients) => {
    const pools = new Set(others.map(({ pool }) => pool));
    return ({ pool }: (typeof clients)[number]) => pools.has(pool);
  };
  const [empty, full] = [allEmpty.filter(sharingPoolWith(allFull)), allFull.filter(sharingPoolWith(allEmpty))];
  if (empty.length === 0) return undefined;
  const namesOf = async (some: typeof clients) => {
    const first = await Promise.all(some.slice(0, MAX_NAMES).map(({ id }) => nomad.steering.client(id)));
    return firstNamesText({ count: some.length, first: first.map(({ name }) => name).sort() });
  };
  return (
    `${await namesOf(empty)} ${empty.length === 1 ? "runs" : "run"} none of your services, while ` +
    `${await namesOf(full)} ${full.length === 1 ? "is" : "are"} over ${100 * RESERVED_RATIO.full} % full. ` +
    "IBRL evens out each job, but not the clients' load."
  );
}
