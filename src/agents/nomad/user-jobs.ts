/** Implements the reads that cover users' jobs in all namespaces. Nomad omits those that the token may not read. */
import { undefinedOnError } from "../agent-error.js";
import { forEachConcurrently } from "../for-each-concurrently.js";
import { asObject, asObjectArray, type JsonObject, optionalObject, readCount, readStrings, readText } from "../json.js";
import { JOB_LIST, jobPath, jobRead, type NomadCallOptions, type SendNomadCall } from "./call.js";
import type { JobName } from "./eligibility.js";

const MAX_CONCURRENT_READS = 4;

export type NomadUserJobs = ReturnType<typeof userJobCalls>;

export interface FailedUpdate extends JobName {
  pool: string;
  /** A name can contain the wildcard `*`. */
  datacenters: string[];
}

export function userJobCalls(send: SendNomadCall) {
  /** Calls `visit` for each job that is neither stopped nor finished. A job that is purged meanwhile is skipped. */
  const forEachJob = async (filter: string, options: NomadCallOptions, visit: (name: JobName) => Promise<void>) => {
    const decode = (value: unknown) =>
      asObjectArray(value, "jobs")
        .filter(({ Stop, Status }) => Stop !== true && Status !== "dead")
        .map((job) => ({ namespace: readText(job, "Namespace"), jobId: readText(job, "ID") }));
    const names = await send({ ...JOB_LIST, query: { namespace: "*", filter } }, decode, options);
    await forEachConcurrently(names, MAX_CONCURRENT_READS, (name) => undefinedOnError("not-found", visit(name)));
  };
  const callFor = ({ jobId, namespace }: JobName, part = "") => jobRead("job", jobPath(jobId) + part, { namespace });
  return {
    /**
     * Lists the system jobs whose current version has failed to deploy, and that still have good allocations of an
     * earlier one. System jobs have deployments since Nomad 1.11.
     */
    failedUpdates: async (options: NomadCallOptions): Promise<FailedUpdate[]> => {
      const found: FailedUpdate[] = [];
      await forEachJob('Type == "system"', options, async (name) => {
        const failedVersion = await send(callFor(name, "/deployment"), decodeFailedVersion, options);
        if (failedVersion === undefined) return;
        // After a revert or a correction, the latest deployment can still be the failed one.
        const { version, ...reach } = await send(callFor(name), decodeSystemJob, options);
        if (version !== failedVersion) return;
        const good = await send(callFor(name, "/allocations"), decodeGoodVersions, options);
        if (good.some((one) => one < version)) found.push({ ...name, ...reach });
      });
      return found;
    },
    /** Lists the jobs that name a node attribute such as `${meta.zone}` anywhere. It reads every job. */
    jobsNaming: async (attribute: string, options: NomadCallOptions): Promise<JobName[]> => {
      const found: JobName[] = [];
      await forEachJob("", options, async (name) => {
        if (await send(callFor(name), (job) => JSON.stringify(job).includes(attribute), options)) found.push(name);
      });
      return found;
    },
    /** Lists the instances of a service in Nomad's own registry, which does not know their health. */
    serviceInstances: (service: string, namespace: string, options: NomadCallOptions) =>
      send(
        jobRead("service", `/v1/service/${encodeURIComponent(service)}`, { namespace }),
        (value) => asObjectArray(value ?? [], "services").map(decodeRegistration),
        options,
      ),
  };
}

function decodeFailedVersion(value: unknown): number | undefined {
  const deployment = asObject(value ?? {}, "deployment");
  return deployment["Status"] === "failed" ? readCount(deployment, "JobVersion") : undefined;
}

function decodeSystemJob(value: unknown) {
  const job = asObject(value, "job");
  return {
    version: readCount(job, "Version"),
    pool: readText(job, "NodePool"),
    datacenters: readStrings(job, "Datacenters"),
  };
}

function decodeGoodVersions(value: unknown): number[] {
  return asObjectArray(value, "allocations")
    .filter(({ DesiredStatus, ClientStatus }) => DesiredStatus === "run" && ClientStatus === "running")
    .filter((allocation) => optionalObject(allocation, "DeploymentStatus")["Healthy"] !== false)
    .map((allocation) => readCount(allocation, "JobVersion"));
}

function decodeRegistration(entry: JsonObject) {
  return {
    clientId: readText(entry, "NodeID"),
    datacenter: readText(entry, "Datacenter"),
    tags: readStrings(entry, "Tags"),
  };
}
