/**
 * Carries out the plan of `hypercore install`. Each step compares before it writes, so a second run finishes one that
 * was interrupted anywhere.
 */
import { isDeepStrictEqual } from "node:util";
import { deleteSkippedNodes, storeSkippedNodes } from "../../../features/watchdog/skipped-nodes.js";
import { systemClock } from "../../../runtime/clock.js";
import type { Connections } from "../connections.js";
import { CONTROLLER_JOB, TOKEN_ROLES } from "../names.js";
import { jobFilesOf } from "../plan/job-files.js";
import type { Plan } from "../plan/plan.js";
import type { Upload } from "../program.js";
import { writeRecord } from "../record.js";
import { endPlacement } from "../remove/end-placement.js";
import { purgeJob } from "../remove/purge-job.js";
import { grantAccess, revokeAccess } from "./access.js";
import { problemsOf } from "./problems.js";
import { Rollout, type RolloutDeps } from "./rollout.js";
import { Supply } from "./supply.js";

export interface ApplyOptions extends Pick<RolloutDeps, "timeoutMs" | "onProgress"> {
  uploads: readonly Upload[];
  onStep: (text: string) => void;
}

/** Rejects with ConsulError or NomadError. */
export async function applyPlan(connections: Connections, plan: Plan, { uploads, onStep, ...options }: ApplyOptions) {
  const { nomad, datacenter } = connections;
  const { survey, choices, installId } = plan;
  const endsPlacement = survey.record?.choices?.hasPlacement === true && !choices.hasPlacement;
  if (survey.ownsControllerJob && (endsPlacement || (plan.controllers === 0 && plan.volumeTask === "none"))) {
    onStep(`Stopping the job ${CONTROLLER_JOB}`);
    await purgeJob(nomad, CONTROLLER_JOB, systemClock);
  }
  // The record says that placement has ended only when it has.
  const leftovers = endsPlacement
    ? await endPlacement(connections, { endsRanks: survey.otherPlacers.length === 0 })
    : [];
  if (!isDeepStrictEqual(survey.record?.choices, choices))
    await writeRecord(nomad, {
      id: installId,
      consulDatacenter: datacenter,
      choices,
      index: survey.record?.index ?? 0,
    });

  onStep("Checking the tokens and volumes");
  const jobs = jobFilesOf(plan, uploads.length > 0 ? uploads : choices.downloads, await grantAccess(connections, plan));
  const supply = new Supply(nomad, plan, uploads, (client, sizeBytes) =>
    onStep(`Uploading ${Math.round(sizeBytes / 1e6)} MB to ${client}`),
  );
  const rollout = new Rollout({ connections, plan, supply, clock: systemClock, ...options });
  await rollout.prepareClients();
  // In a takeover, the controllers must be waiting for the lock when the placers stop.
  for (const role of TOKEN_ROLES.toReversed()) {
    const file = jobs[role];
    if (file === undefined || !(await nomad.differs(file))) continue;
    onStep(`Submitting the ${role} job`);
    await nomad.submit(file);
  }
  await tellStatusLine(connections, plan);
  const outcome = await problemsOf({ connections, plan, supply }, await rollout.follow());
  if (outcome.problems.length === 0) await revokeAccess(connections, installId, plan);
  return { ...outcome, leftovers };
}

/** The status line names a node that appears later without a sidecar, if it needs another run. */
async function tellStatusLine({ consul, datacenter }: Connections, { survey, clients, newClientsJoin }: Plan) {
  if (newClientsJoin) return deleteSkippedNodes(consul, datacenter);
  const served = new Set(clients.wanted.map(({ consulNode }) => consulNode));
  const skipped = survey.consulNodes.map(({ node }) => node).filter((node) => !served.has(node));
  return storeSkippedNodes(consul, datacenter, skipped);
}
