/**
 * Carries out the plan of `hypercore install`. Each step compares before it writes, so a second run finishes one that
 * was interrupted anywhere.
 */
import { deleteSkippedNodes, storeSkippedNodes } from "../../../features/watchdog/skipped-nodes.js";
import { systemClock } from "../../../runtime/clock.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, SIDECAR_JOB, TOKEN_ROLES } from "../names.js";
import { jobFilesOf } from "../plan/job-files.js";
import type { Plan } from "../plan/plan.js";
import type { Upload } from "../program.js";
import { readRecord, writeRecord } from "../record.js";
import { endPlacement, type Leftover } from "../remove/end-placement.js";
import { purgeJob } from "../remove/purge-job.js";
import { grantAccess, revokeAccess } from "./access.js";
import { problemsOf } from "./problems.js";
import { mustRevert, Rollout, type RolloutDeps } from "./rollout.js";
import { storeSecrets } from "./secrets.js";
import { Supply } from "./supply.js";

export interface ApplyOptions extends Pick<RolloutDeps, "timeoutMs" | "readNodes" | "onProgress"> {
  uploads: readonly Upload[];
  onStep: (text: string) => void;
}

/** Rejects with CommandError, ConsulError or NomadError. */
export async function applyPlan(connections: Connections, plan: Plan, { uploads, onStep, ...options }: ApplyOptions) {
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
  // This write comes first, because it fails if another run has begun. The record keeps placement until that has ended.
  let index = await writeRecord(nomad, {
    ...((endsPlacement && survey.record) || record),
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
    index = await writeRecord(nomad, { ...record, index });
  }

  onStep("Checking the tokens and volumes");
  const tokens = await grantAccess(connections, plan);
  await storeSecrets(nomad, plan, tokens);
  const jobs = jobFilesOf(plan, [...choices.downloads, ...uploads]);
  const supply = new Supply(nomad, plan, uploads, (client, sizeBytes) =>
    onStep(`Uploading ${Math.round(sizeBytes / 1e6)} MB to ${client}`),
  );
  const onProblem = (client: string, problem: string) =>
    onStep(`The sidecar on ${client} is not healthy yet: ${problem}`);
  const rollout = new Rollout({ connections, plan, supply, clock: systemClock, onProblem, ...options });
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
  const isReverted = mustRevert(plan, result) && (await revertSidecars(connections, plan));
  // If a later run has begun meanwhile, it may need the items and tokens that this plan does not.
  if (outcome.problems.length === 0 && (await readRecord(nomad))?.index === index) {
    await storeSecrets(nomad, plan, tokens);
    await revokeAccess(connections, installId, plan);
  }
  return { ...outcome, leftovers, isReverted };
}

/** Takes back the job version of this run. Returns false if this run has submitted none, or if another one has followed. */
async function revertSidecars({ nomad }: Connections, { survey }: Plan): Promise<boolean> {
  const before = survey.sidecarJob?.version;
  const now = (await nomad.submittedJob(SIDECAR_JOB))?.version;
  if (before === undefined || now !== before + 1) return false;
  await nomad.revert(SIDECAR_JOB, { from: now, to: before });
  return true;
}

/** The status line names a node that appears later without a sidecar, if it needs another run. */
async function tellStatusLine({ consul, datacenter }: Connections, { survey, clients, newClientsJoin }: Plan) {
  if (newClientsJoin) return deleteSkippedNodes(consul, datacenter);
  const served = new Set(clients.wanted.map(({ consulNode }) => consulNode));
  const skipped = survey.consulNodes.map(({ node }) => node).filter((node) => !served.has(node));
  return storeSkippedNodes(consul, datacenter, skipped);
}
