/**
 * Notices that a job is no longer at the version for which a run waits. Besides an operator, Nomad can cause that: if a
 * deployment ends just as a job is submitted, Nomad 1.11 can make the earlier version current again.
 */
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { CommandError } from "../../command/command-error.js";
import { CONTROLLER_JOB, SIDECAR_JOB, TOKEN_ROLES, type TokenRole } from "../names.js";

/** The modify index of each job that the run has submitted. An unchanged job is not submitted. */
export type SubmittedIndexes = Partial<Record<TokenRole, number>>;
/** The version of each job that exists. */
export type AwaitedVersions = Partial<Record<TokenRole, number>>;

const JOB_IDS = { sidecar: SIDECAR_JOB, controller: CONTROLLER_JOB };

/** Rejects with CommandError if a submitted job has been replaced already, or with NomadError. */
export async function readAwaitedVersions(nomad: NomadAdmin, submitted: SubmittedIndexes): Promise<AwaitedVersions> {
  const versions: AwaitedVersions = {};
  for (const role of TOKEN_ROLES) {
    const job = await nomad.submittedJob(JOB_IDS[role]);
    if (submitted[role] !== undefined && submitted[role] !== job?.modifyIndex) throw replacedError(JOB_IDS[role], job);
    if (job !== undefined) versions[role] = job.version;
  }
  return versions;
}

/** Rejects like readAwaitedVersions(). */
export async function requireVersions(nomad: NomadAdmin, awaited: AwaitedVersions): Promise<void> {
  for (const role of TOKEN_ROLES) {
    const [jobId, version] = [JOB_IDS[role], awaited[role]];
    const job = await nomad.submittedJob(jobId);
    if (version === undefined || job?.version === version) continue;
    // After Nomad's own revert of a failed deployment, the run must still name the cause and revert the rest.
    const deployments = job === undefined ? [] : await nomad.deployments(jobId);
    if (!deployments.some(({ jobVersion, hasFailed }) => hasFailed && jobVersion === version))
      throw replacedError(jobId, job);
  }
}

function replacedError(jobId: string, current: SubmittedJob | undefined): CommandError {
  const what =
    current === undefined || current.isStopped
      ? `The job ${jobId} was stopped during this run.`
      : `Version ${current.version} of the job ${jobId} has replaced the version that this run submitted. ` +
        `See \`nomad job history -p ${jobId}\`.`;
  return new CommandError(
    "job-replaced",
    `${what}\nThe install is not complete. ` +
      "If no one else is working on the install, run `hypercore install` again now.",
  );
}
