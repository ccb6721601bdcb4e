/** Finds the jobs that `cluster explain` shows, through a sidecar or with the user's own NOMAD_* variables. */
import type { ReadOptions } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { connectNomad, type NomadConnection } from "../../../agents/nomad/connect.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import { nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { fetchRankedJob } from "../../../features/placement/api/policy-client.js";
import { type ClusterFacts, RankedJobReader } from "../../../features/steering/explain/job-reader.js";
import { parseRankedJob, RANKED_JOB_DOCUMENT, type RankedJob } from "../../../features/steering/explain/ranked-job.js";
import { HealthReader, type HealthReaderDeps } from "../../../features/steering/health/health-reader.js";
import { DependentJobs } from "../../../features/steering/moves/dependent-jobs.js";
import { systemClock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import type { PlacementSource } from "../../sources/placement-source.js";
import { nomadAdvice } from "../policies/nomad-advice.js";
import { readEmptyClientsNote } from "./empty-clients.js";
import { NEEDED_ACCESS } from "./explain-access.js";
import { readServiceJobs } from "./service-jobs.js";

const MAX_CONCURRENT_READS = 4;

export interface JobSource {
  /** Undefined if the command reads only Nomad. */
  endpoint: PlacementSource["endpoint"] | undefined;
  facts: ClusterFacts;
}

/** Returns the job, or a sentence that says why it cannot be explained. Rejects with UsageError or SettingsError. */
export async function findRankedJob(
  jobId: string,
  namespace: string | undefined,
  source: JobSource,
): Promise<RankedJob | string> {
  const { endpoint } = source;
  const given = namespace ?? process.env["NOMAD_NAMESPACE"];
  // Operators often set NOMAD_NAMESPACE to "*" for Nomad's listings.
  const name = { jobId, namespace: given && given !== "*" ? given : "default" };
  const read = (one: JobName) =>
    endpoint?.kind === "sidecar" ? readThroughSidecar(one, endpoint.options, source) : readFromNomad(one, source);
  // Messages name a job as NAMESPACE/JOB, but an ID can have a slash too, as that of a dispatched job does.
  const [, prefix, rest] = (namespace === undefined && /^([\w-]+)\/(.+)$/.exec(jobId)) || [];
  let job: RankedJob | undefined;
  try {
    job = await read(name);
    if (prefix !== undefined && rest !== undefined) job ??= await read({ namespace: prefix, jobId: rest });
  } catch (error) {
    if (!(error instanceof ApiError || error instanceof NomadError)) throw error;
    const failure = `Cannot read the job ${jobId} in the namespace ${name.namespace} from Nomad: ${error.message}\n${NEEDED_ACCESS}`;
    if (error.code === "permission") throw new UsageError(failure);
    return failure;
  }
  return job ?? `The namespace ${name.namespace} has no such Nomad job. Name a job of another one as NAMESPACE/JOB.`;
}

function readFromNomad(name: JobName, source: JobSource): Promise<RankedJob | undefined> {
  const nomad = connectNomad(nomadSettingsFrom(process.env));
  const dependents = new DependentJobs({ nomad: nomad.steering, clock: systemClock });
  return new RankedJobReader({ ...nomad, health: healthReaderFor(nomad, source), dependents }, source.facts).read(name);
}

/** Without a connection to Consul, the checks there count as unread. */
const NO_CONSUL: HealthReaderDeps["consul"] = { nodeChecks: async () => [], nodeServices: async () => [] };

/** Without sidecars, nothing moves, so health does not matter. */
function healthReaderFor({ steering }: NomadConnection, { endpoint, facts }: JobSource): HealthReader | undefined {
  if (facts.nodes.length === 0) return undefined;
  const consul = endpoint?.kind === "consul" ? readingEachNodeOnce(endpoint.consul) : NO_CONSUL;
  return new HealthReader({ consul, nomad: steering, clock: systemClock });
}

/** Hundreds of jobs can run on the same nodes. */
function readingEachNodeOnce(consul: HealthReaderDeps["consul"]): HealthReaderDeps["consul"] {
  const once = <T>(read: (node: string, options?: ReadOptions) => T) => {
    const results = new Map<string, T>();
    return (node: string, options?: ReadOptions) => {
      const key = JSON.stringify([node, options?.datacenter]);
      return results.getOrInsertComputed(key, () => read(node, options));
    };
  };
  return {
    nodeChecks: once((...query) => consul.nodeChecks(...query)),
    nodeServices: once((...query) => consul.nodeServices(...query)),
  };
}

async function askSidecar({ namespace, jobId }: JobName, options: CallOptions): Promise<RankedJob | undefined> {
  const document = (await fetchRankedJob({ namespace, jobId }, options)).find(
    ({ name }) => name === RANKED_JOB_DOCUMENT,
  );
  return document && parseRankedJob(document.value);
}

async function readThroughSidecar(
  name: JobName,
  options: CallOptions,
  source: JobSource,
): Promise<RankedJob | undefined> {
  try {
    return await askSidecar(name, options);
  } catch (error) {
    // The sidecar of an ordinary client often may not read users' jobs, but its operator may. On a node, Nomad's
    // default address works, so a token is enough.
    if (error instanceof ApiError && (process.env["NOMAD_ADDR"] || process.env["NOMAD_TOKEN"]))
      return readFromNomad(name, source);
    throw error;
  }
}

/** Whether a group will follow depends on its checks in Consul. They stay unread if the sidecar may not read the job. */
async function withChecksFromSidecar(job: RankedJob, options: CallOptions): Promise<RankedJob> {
  if (!job.groups.some(({ hasOptedIn, hasUnreadChecks }) => hasOptedIn && hasUnreadChecks)) return job;
  try {
    const checked = await askSidecar(job, options);
    const groups = job.groups.map((group) => {
      const { problems, hasUnreadChecks, callerWarning } =
        checked?.groups.find(({ name }) => name === group.name) ?? group;
      return { ...group, problems, hasUnreadChecks, ...(callerWarning !== undefined && { callerWarning }) };
    });
    return { ...job, groups };
  } catch (error) {
    if (error instanceof ApiError) return job;
    throw error;
  }
}

/**
 * Reads every job of the namespace, or of all, so no sidecar does this for a caller. Rejects with CommandError or
 * SettingsError.
 */
export async function listRankedJobs(source: JobSource, namespace?: string) {
  const { endpoint, facts } = source;
  const nomad = connectNomad(nomadSettingsFrom(process.env));
  try {
    const { jobs, warnings } = await readServiceJobs(nomad, facts, {
      namespace,
      health: healthReaderFor(nomad, source),
    });
    if (endpoint?.kind === "sidecar")
      await forEachConcurrently([...jobs.entries()], MAX_CONCURRENT_READS, async ([index, job]) => {
        jobs[index] = await withChecksFromSidecar(job, endpoint.options);
      });
    const loadNote = namespace === undefined ? await readEmptyClientsNote(nomad, jobs) : undefined;
    return { jobs, warnings, loadNote };
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    const advice = nomadAdvice(error, "this permission");
    throw new CommandError(error.code, `Cannot list the jobs: ${error.message}\n${advice}`);
  }
}
