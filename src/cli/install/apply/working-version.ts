/** Finds the version of an install that works, to which a failed update can go back. */
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { JobVersion } from "../../../agents/nomad/admin/jobs.js";
import { CONTROLLER_JOB, INSTALL_ID_META, SIDECAR_JOB } from "../names.js";
import type { Plan } from "../plan/plan.js";
import type { Fallback } from "../record.js";

/** The number of sidecars to ask before a version counts as unhealthy. */
const MAX_ASKED_SIDECARS = 20;

/** Returns the newest version of this install's job that has a healthy sidecar, among the six that Nomad keeps. */
export async function readWorkingVersion(nomad: NomadAdmin, installId: string): Promise<JobVersion | undefined> {
  const running = (await nomad.taskAllocations(SIDECAR_JOB)).filter((one) => one.isWanted && one.isTaskRunning);
  for (const job of await nomad.jobVersions(SIDECAR_JOB)) {
    if (job.meta.get(INSTALL_ID_META) !== installId) continue;
    // Nomad forwards the question to the client, which may have just gone.
    for (const { id } of running.filter(({ jobVersion }) => jobVersion === job.version).slice(0, MAX_ASKED_SIDECARS))
      if (await nomad.passesChecks(id).catch(() => false)) return job;
  }
  return undefined;
}

/**
 * Lets Nomad's own revert go back to the current version, if that works. Nomad marks a version as stable only after its
 * deployment, which can outlast an install, or wait for ever for a client that is gone.
 */
export async function markWorkingVersionStable(nomad: NomadAdmin, installId: string): Promise<void> {
  const working = await readWorkingVersion(nomad, installId);
  if (working === undefined || working.isStable) return;
  const [current] = await nomad.jobVersions(SIDECAR_JOB);
  if (current?.version === working.version) await nomad.markStable(SIDECAR_JOB, working.version);
}

/**
 * Returns the version whose program and choices an update must keep. All checks can fail for a moment, as on overloaded
 * clients, so without a healthy sidecar it is the version that an unfinished run has kept, or else the current one.
 */
export async function readVersionToKeep(
  nomad: NomadAdmin,
  { installId, survey }: Plan,
): Promise<JobVersion | undefined> {
  const working = await readWorkingVersion(nomad, installId);
  if (working !== undefined) return working;
  const versions = await nomad.jobVersions(SIDECAR_JOB);
  return versions.find(({ digest }) => digest === survey.record?.fallback?.sidecarDigest) ?? versions[0];
}

/** Returns the choices and the controllers that belong to the working version. Call it before the run changes anything. */
export async function readFallback(
  nomad: NomadAdmin,
  { survey: { record, sidecarJob, ownsControllerJob } }: Plan,
  working: JobVersion,
): Promise<Fallback | undefined> {
  // After an unfinished run, the record's own choices may never have worked.
  if (record?.fallback?.sidecarDigest === working.digest) return record.fallback;
  if (record?.choices === undefined || sidecarJob?.version !== working.version) return undefined;
  const [controller] = ownsControllerJob ? await nomad.jobVersions(CONTROLLER_JOB) : [];
  const { choices, release, items } = record;
  return {
    choices,
    ...(release !== undefined && { release }),
    ...(items && { items }),
    sidecarDigest: working.digest,
    ...(controller && { controllerDigest: controller.digest }),
  };
}
