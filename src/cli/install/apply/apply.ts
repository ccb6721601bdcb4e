/**
 * Carries out the plan of `hypercore install`. Each step compares before it writes, so a second run finishes one that
 * was interrupted anywhere.
 */
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { storeSkippedNodes, storeUnattendedScope } from "../../../features/placement/install/stored-scope.js";
import { systemClock } from "../../../runtime/clock.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, TOKEN_ROLES } from "../names.js";
import { jobFilesOf } from "../plan/job-files.js";
import type { Plan } from "../plan/plan.js";
import type { Upload } from "../program.js";
import { readRecord, writeRecord } from "../record.js";
import { endPlacement, type Leftover } from "../remove/end-placement.js";
import { purgeJob } from "../remove/purge-job.js";
import { grantAccess, revokeAccess } from "./access.js";
import { problemsOf } from "./problems.js";
import { hasHealthySidecar, isFailedUpdate, Rollout, type RolloutDeps } from "./rollout.js";
import { storeSecrets } from "./secrets.js";
import { Supply } from "./supply.js";
import { readFallback, readVersionToKeep } from "./working-version.js";

export interface ApplyOptions extends Pick<RolloutDeps, "timeoutMs" | "readNodes" | "onProgress"> {
  uploads: readonly Upload[];
  onStep: (text: string) => void;
}

/** Rejects with CommandError, ConsulError or NomadError. */
export async function applyPlan(connections: Connections, plan: Plan, options: ApplyOptions) {
  const { uploads, onStep } = options;
  const { nomad, datacenter } = connections;
  const { survey, choices, installId } = plan;
  const endsPlacement = survey.record?.choices?.hasPlacement === true && !choices.hasPlacement;
  const record = {
    id: installId,
    consulDatacenter: datacenter,
    choices,
    release: plan.release,
    items: { sidecar: plan.tasks.sidecar.items, controller: plan.tasks.controller.items },
  };
  const working = survey.ownsSidecarJob ? await readVersionToKeep(nomad, plan) : undefined;
  const fallback = working && (await readFallback(nomad, plan, working));
  // This write comes first, because it fails if another run has begun. The record keeps placement until that has ended.
  let index = await writeRecord(nomad, {
    ...((endsPlacement && survey.record) || record),
    ...(fallback && { fallback }),
    index: survey.record?.index ?? 0,
  });
  const jobIndexes = {
    sidecar: survey.sidecarJob?.modifyIndex ?? 0,
    controller: survey.controllerJob?.modifyIndex ?? 0,
  };
  if (survey.ownsControllerJob && (endsPlacement || (plan.controllers === 0 && plan.volumeTask === "none"))) {
    onStep(`Stopping the job ${CONTROLLER_JOB}`);
    await purgeJob(nomad, CONTROLLER_JOB, systemClock);
    jobIndexes.controller = 0;
  }
  const leftovers: Leftover[] = [];
  if (endsPlacement) {
    leftovers.push(
      ...(await endPlacement(connections, {
        endsRanks: survey.otherPlacers.length === 0,
        sharesConsul: survey.otherInstall.length > 0,
      })),
    );
    index = await writeRecord(nomad, { ...record, ...(fallback && { fallback }), index });
  }

  onStep("Checking the tokens and volumes");
  const tokens = await grantAccess(connections, plan);
  await storeSecrets(nomad, plan, tokens);
  const jobs = jobFilesOf(plan, [...choices.downloads, ...uploads]);
  const { rollout, supply } = createRollout(connections, plan, options, working);
  await rollout.prepareClients();
  // In a takeover, the controllers must be waiting for the lock when the placers stop.
  for (const role of TOKEN_ROLES.toReversed()) {
    const file = jobs[role];
    if (file === undefined || !(await nomad.differs(file))) continue;
    onStep(`Submitting the ${role} job`);
    await nomad.submit(file, jobIndexes[role]);
  }
  await tellStatusLine(connections, plan);
  const result = await rollout.follow();
  const outcome = await problemsOf({ connections, plan, supply }, result);
  // If a later run has begun meanwhile, it may need the items and tokens that this plan does not.
  const isLatestRun = (await readRecord(nomad))?.index === index;
  if (isLatestRun && fallback && hasHealthySidecar(result) && result.missingTasks.length === 0)
    index = await writeRecord(nomad, { ...record, index });
  if (isLatestRun && outcome.problems.length === 0) {
    await storeSecrets(nomad, plan, tokens);
    await revokeAccess(connections, installId, plan);
  }
  const { canSpread } = result;
  return { ...outcome, leftovers, canSpread, isFailedUpdate: isFailedUpdate(plan, result), recordIndex: index };
}

/** An upload keeps the program of the `working` version. */
export function createRollout(
  connections: Connections,
  plan: Plan,
  { uploads, onStep, ...options }: ApplyOptions,
  working?: SubmittedJob,
) {
  const onUpload = (client: string, sizeBytes: number) =>
    onStep(`Uploading ${Math.round(sizeBytes / 1e6)} MB to ${client}`);
  const onProblem = (client: string, problem: string) =>
    onStep(`The sidecar on ${client} is not healthy yet: ${problem}`);
  const supply = new Supply(connections.nomad, plan, uploads, onUpload, working);
  return { supply, rollout: new Rollout({ connections, plan, supply, clock: systemClock, onProblem, ...options }) };
}

/** Tells the watchdog and the placement leader which of the clients that appear later should get a sidecar. */
export async function tellStatusLine(
  { consul, datacenter }: Connections,
  { survey, clients, choices, newClientsJoin }: Plan,
) {
  if (newClientsJoin) return storeUnattendedScope(consul, datacenter, choices);
  const served = new Set(clients.wanted.map(({ consulNode }) => consulNode));
  const skipped = survey.consulNodes.map(({ node }) => node).filter((node) => !served.has(node));
  return storeSkippedNodes(consul, datacenter, skipped, choices);
}
