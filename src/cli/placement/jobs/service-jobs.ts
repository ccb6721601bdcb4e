/** Reads all service jobs from Nomad, and the other jobs that use ranks, with about one request for each job and each client. */
import type { NomadError } from "../../../agents/nomad/api.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import { decodeMovableJob, type MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { someNames } from "../../../base/text/figure-text.js";
import { compareNames } from "../../../base/text/natural-order.js";
import { type ClusterFacts, RankedJobReader } from "../../../features/steering/explain/job-reader.js";
import type { RankedJob } from "../../../features/steering/explain/ranked-job.js";
import type { HealthReader } from "../../../features/steering/health/health-reader.js";
import { DependentJobs } from "../../../features/steering/moves/dependent-jobs.js";
import { jobText } from "../../../features/steering/moves/move-step.js";
import { policiesOf } from "../../../features/steering/planner/jobs/movable-groups.js";
import { systemClock } from "../../../runtime/clock.js";

const MAX_CONCURRENT_READS = 4;

/**
 * Returns the jobs by namespace and name, and a warning that names those which Nomad lists but does not return. With
 * `health`, the jobs that IBRL may move cost further requests. Rejects with NomadError.
 */
export async function readServiceJobs(
  nomad: { steering: NomadSteering; userJobs: NomadUserJobs },
  facts: ClusterFacts,
  { namespace = "*", health }: { namespace?: string | undefined; health?: HealthReader | undefined } = {},
): Promise<{ jobs: RankedJob[]; warnings: string[] }> {
  const { steering, userJobs } = nomad;
  const dependents = new DependentJobs({ nomad: steering, clock: systemClock });
  const listed: MovableJob[] = [];
  const refused: { label: string; error: NomadError }[] = [];
  await userJobs.forEachJob(
    { namespace },
    (_, document) => {
      const job = decodeMovableJob(document);
      dependents.remember(job, job);
      if (isShown(job)) listed.push(job);
    },
    (name, error) => refused.push({ label: jobText(name), error }),
  );
  const [refusal] = refused;
  if (refusal !== undefined && listed.length === 0) throw refusal.error;
  const running = await userJobs.runningAllocations(namespace);
  const deployments = await userJobs.activeDeployments(namespace);
  const reader = new RankedJobReader({ steering, userJobs, health, dependents }, facts);
  const jobs: RankedJob[] = [];
  await forEachConcurrently(listed, MAX_CONCURRENT_READS, async (job) => {
    const key = jobKey(job);
    jobs.push(await reader.complete(job, running.get(key) ?? [], deployments.get(key)));
  });
  const labels = refused.map(({ label }) => label).sort();
  return {
    jobs: jobs.sort((a, b) => compareNames(a.namespace, b.namespace) || compareNames(a.jobId, b.jobId)),
    warnings: refusal ? [`Cannot read ${someNames(labels)} from Nomad: ${refusal.error.message}`] : [],
  };
}

function isShown({ isService, followsRanks, isDryRun, groups }: MovableJob): boolean {
  return isService || followsRanks || isDryRun || [...groups.values()].some((group) => policiesOf(group).length > 0);
}
