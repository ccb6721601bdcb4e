/** Finds the operator's jobs that an install can affect. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import type { RegisteredJob } from "../../../agents/nomad/admin/ports.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import { SIDECAR_JOB } from "../names.js";
import type { Plan } from "./plan.js";

/** Returns the sorted names of the matching jobs that can run on one of the clients. */
export function otherJobs(
  { survey }: Plan,
  clients: readonly ClientDetails[],
  matches: (job: RegisteredJob) => boolean,
): string[] {
  const reachesClient = ({ pool, datacenters }: RegisteredJob) =>
    clients.some(
      (client) => (pool === "all" || pool === client.pool) && allowsDatacenter(datacenters, client.datacenter),
    );
  return survey.registeredJobs
    .filter((job) => job.jobId !== SIDECAR_JOB && matches(job) && reachesClient(job))
    .map(({ namespace, jobId }) => (namespace === survey.namespace ? jobId : `${namespace}/${jobId}`))
    .sort();
}
