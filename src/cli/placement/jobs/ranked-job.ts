/** Finds the jobs that `cluster explain` shows, through a sidecar or with the user's own NOMAD_* variables. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { connectNomad, type NomadConnection } from "../../../agents/nomad/connect.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import { jobRevision } from "../../../agents/nomad/steering/jobs.js";
import { hasMoveMode, readMoveKeys } from "../../../agents/nomad/steering/move-keys.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { fetchRankedJob } from "../../../features/placement/api/policy-client.js";
import { RankedJobReader } from "../../../features/steering/explain/job-reader.js";
import { parseRankedJob, RANKED_JOB_DOCUMENT, type RankedJob } from "../../../features/steering/explain/ranked-job.js";
import { HealthReader, type HealthReaderDeps } from "../../../features/steering/health/health-reader.js";
import { DependentJobs } from "../../../features/steering/moves/dependent-jobs.js";
import { RANK_KEY_PREFIX } from "../../../features/steering/ranks/rank.js";
import { systemClock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import type { PlacementSource } from "../../sources/placement-source.js";
import { nomadAdvice } from "../policies/nomad-advice.js";
import { NEEDED_ACCESS } from "./explain-access.js";

const MAX_CONCURRENT_READS = 4;

/** Returns the job, or a sentence that says why it cannot be explained. Rejects with UsageError or SettingsError. */
export async function findRankedJob(
  jobId: string,
  namespace: string | undefined,
  { endpoint }: PlacementSource,
): Promise<RankedJob | string> {
  if (endpoint.kind === "consul" && !process.env["NOMAD_ADDR"]) return `NOMAD_ADDR is not set. ${NEEDED_ACCESS}`;
  const given = namespace ?? process.env["NOMAD_NAMESPACE"];
  // Operators often set NOMAD_NAMESPACE to "*" for Nomad's listings.
  const name = { jobId, namespace: given && given !== "*" ? given : "default" };
  const read = (one: JobName) =>
    endpoint.kind === "consul" ? readFromNomad(one, endpoint.consul) : readThroughSidecar(one, endpoint.options);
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
  return job ?? `No such Nomad job was found in the namespace ${name.namespace} (--namespace).`;
}

function readFromNomad(name: JobName, consul?: ConsulApi): Promise<RankedJob | undefined> {
  return createReader(connectNomad(nomadSettingsFrom(process.env)), consul).reader.read(name);
}

/** Without a connection to Consul, the checks there count as unread. */
const NO_CONSUL: HealthReaderDeps["consul"] = { nodeChecks: async () => [], nodeServices: async () => [] };

function createReader(nomad: NomadConnection, consul = NO_CONSUL) {
  const health = new HealthReader({ consul, nomad: nomad.steering, clock: systemClock });
  const dependents = new DependentJobs({ nomad: nomad.steering, clock: systemClock });
  return { reader: new RankedJobReader({ ...nomad, health, dependents }), dependents };
}

async function askSidecar({ namespace, jobId }: JobName, options: CallOptions): Promise<RankedJob | undefined> {
  const document = (await fetchRankedJob({ namespace, jobId }, options)).find(
    ({ name }) => name === RANKED_JOB_DOCUMENT,
  );
  return document && parseRankedJob(document.value);
}

async function readThroughSidecar(name: JobName, options: CallOptions): Promise<RankedJob | undefined> {
  try {
    return await askSidecar(name, options);
  } catch (error) {
    // The sidecar of an ordinary client often may not read users' jobs, but its operator may. On a node, Nomad's
    // default address works, so a token is enough.
    if (error instanceof ApiError && (process.env["NOMAD_ADDR"] || process.env["NOMAD_TOKEN"]))
      return readFromNomad(name);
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
export async function listRankedJobs({ endpoint }: PlacementSource, namespace = "*"): Promise<RankedJob[]> {
  const nomad = connectNomad(nomadSettingsFrom(process.env));
  const { reader, dependents } = createReader(nomad, endpoint.kind === "consul" ? endpoint.consul : undefined);
  const jobs: RankedJob[] = [];
  const optedIn: JobName[] = [];
  try {
    const names = await nomad.userJobs.jobsNaming(`\${meta.${RANK_KEY_PREFIX}`, { namespace }, (name, job) => {
      dependents.remember(jobRevision.read(job), job);
      if (hasMoveMode(readMoveKeys(job))) optedIn.push(name);
    });
    const byKey = new Map([...names, ...optedIn].map((name) => [jobKey(name), name]));
    await forEachConcurrently([...byKey.values()], MAX_CONCURRENT_READS, async (name) => {
      const job = await reader.read(name);
      const isRebalanced = job?.groups.some(({ rebalancing }) => rebalancing?.mode);
      if (job === undefined || (job.rankings.length === 0 && !job.hasOptedIn && !isRebalanced)) return;
      jobs.push(endpoint.kind === "sidecar" ? await withChecksFromSidecar(job, endpoint.options) : job);
    });
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    const advice = nomadAdvice(error, "this permission");
    throw new CommandError(error.code, `Cannot list the jobs: ${error.message}\n${advice}`);
  }
  return jobs.sort((a, b) => a.namespace.localeCompare(b.namespace) || a.jobId.localeCompare(b.jobId));
}
