/**
 * Takes back an update whose new sidecars have all failed. Each job version may replace further healthy sidecars, so a
 * broken one must be repaired before the operator's next attempt.
 */
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { JobVersion } from "../../../agents/nomad/admin/jobs.js";
import { systemClock } from "../../../runtime/clock.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, INSTALL_ID_META, SIDECAR_JOB } from "../names.js";
import { type Plan, planStoredInstall } from "../plan/plan.js";
import { readRecord, writeRecord } from "../record.js";
import { purgeJob } from "./purge-job.js";
import { itemsNamedBy } from "../stored-secrets.js";
import { surveyCluster } from "../survey.js";
import { grantAccess } from "./access.js";
import { type ApplyOptions, createRollout, tellStatusLine } from "./apply.js";
import { type Problem, problemsOf } from "./problems.js";
import { readWorkingVersion } from "./working-version.js";

/** What was reverted, or why nothing was. With `sidecars`, the earlier controllers or choices were not available. */
export type RevertResult = "all" | "sidecars" | "no-working-version" | "files-deleted" | "overtaken";

export interface Revert {
  result: RevertResult;
  /** The tasks that have not recovered. */
  problems: readonly Problem[];
}

export const isReverted = (result: RevertResult | undefined) => result === "all" || result === "sidecars";

/** Reverts, and waits for the repair. `recordIndex` is that of this run's record. Rejects like applyPlan(). */
export async function revertUpdate(
  connections: Connections,
  failed: Plan,
  recordIndex: number,
  options: ApplyOptions,
): Promise<Revert> {
  const result = await revertJobs(connections.nomad, recordIndex);
  if (!isReverted(result)) return { result, problems: [] };
  options.onStep("Reverting the update, because all new sidecars have failed");
  const restored: Plan =
    result === "all" ? await restoreAccess(connections, failed) : { ...failed, controllers: 0, volumeTask: "none" };
  // A client that was new in this run lacks the earlier program.
  const wanted = restored.clients.wanted.filter(({ id }) =>
    failed.survey.allocations.some(({ clientId }) => clientId === id),
  );
  const plan = { ...restored, clients: { ...restored.clients, wanted }, expectsRanks: false };
  const { rollout, supply } = createRollout(connections, plan, { ...options, uploads: [] });
  const { problems } = await problemsOf({ connections, plan, supply }, await rollout.follow());
  return { result, problems };
}

/** Puts back the record and both jobs. The record comes first, so that a later run would finish an interrupted revert. */
export async function revertJobs(nomad: NomadAdmin, recordIndex: number): Promise<RevertResult> {
  const record = await readRecord(nomad);
  if (record?.index !== recordIndex) return "overtaken";
  const { id, consulDatacenter, index, fallback } = record;
  const sidecar = await readWorkingVersion(nomad, id);
  if (sidecar === undefined) return "no-working-version";
  if (!(await hasItsFiles(nomad, sidecar))) return "files-deleted";
  const controllers = (await nomad.jobVersions(CONTROLLER_JOB)).filter(({ meta }) => meta.get(INSTALL_ID_META) === id);
  const controller = controllers.find(({ digest }) => digest === fallback?.controllerDigest);
  const canRestoreControllers = controller
    ? await hasItsFiles(nomad, controller)
    : fallback?.controllerDigest === undefined;
  if (fallback?.sidecarDigest !== sidecar.digest || !canRestoreControllers) {
    await revertJob(nomad, SIDECAR_JOB, sidecar);
    return "sidecars";
  }
  const { sidecarDigest: _, controllerDigest: __, ...configuration } = fallback;
  await writeRecord(nomad, { id, consulDatacenter, index, fallback, ...configuration });
  await revertJob(nomad, SIDECAR_JOB, sidecar);
  if (controller !== undefined) await revertJob(nomad, CONTROLLER_JOB, controller);
  else if (controllers.length > 0) await purgeJob(nomad, CONTROLLER_JOB, systemClock);
  return "all";
}

/** Does nothing if the job has not changed, or if Nomad has reverted it already. */
async function revertJob(nomad: NomadAdmin, jobId: string, wanted: JobVersion): Promise<void> {
  const [current = wanted] = await nomad.jobVersions(jobId);
  if (current.digest !== wanted.digest) await nomad.revert(jobId, { from: current.version, to: wanted.version });
}

async function hasItsFiles(nomad: NomadAdmin, job: JobVersion): Promise<boolean> {
  for (const { path, item } of itemsNamedBy(job))
    if ((await nomad.variable(path))?.items.has(item) !== true) return false;
  return true;
}

/** Gives the ACL policies the rules of the restored choices, and returns the plan of those choices. */
async function restoreAccess(connections: Connections, failed: Plan): Promise<Plan> {
  const plan = planStoredInstall(await surveyCluster(connections), failed);
  await grantAccess(connections, plan);
  await tellStatusLine(connections, plan);
  return plan;
}
