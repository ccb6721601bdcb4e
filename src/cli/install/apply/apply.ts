/**
 * Carries out the plan of `hypercore install`. Each step compares before it writes, so a second run finishes one that
 * was interrupted anywhere.
 */
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { holdText } from "../../../agents/nomad/steering/stuck-job.js";
import { storeSkippedNodes, storeUnattendedScope } from "../../../features/placement/install/stored-scope.js";
import { systemClock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";
import { consulAdvice } from "../plan/agent-advice.js";
import type { Connections } from "../connections.js";
import { HeldClients } from "../held-clients.js";
import { CONTROLLER_JOB } from "../names.js";
import { type JobFiles, jobFilesOf } from "../plan/job-files.js";
import { type Plan, trustOf } from "../plan/plan.js";
import type { Upload } from "../program.js";
import { endPlacement, type Leftover } from "./end-placement.js";
import { purgeJob } from "./purge-job.js";
import type { Tokens } from "../stored-secrets.js";
import { grantAccess, revokeAccess } from "./access.js";
import type { SubmittedIndexes } from "./awaited-versions.js";
import { problemsOf } from "./problems.js";
import { hasHealthySidecar, isFailedUpdate, Rollout, type RolloutDeps } from "./rollout.js";
import { RecordWriter } from "./record-writer.js";
import { storeSecrets } from "./secrets.js";
import { Supply } from "./supply.js";
import { markWorkingVersionStable, readFallback, readVersionToKeep } from "./working-version.js";

export interface ApplyOptions extends Pick<RolloutDeps, "timeoutMs" | "readNodes" | "onProgress"> {
  uploads: readonly Upload[];
  onStep: (text: string) => void;
}

/** Rejects with CommandError, ConsulError or NomadError. */
export async function applyPlan(connections: Connections, plan: Plan, options: ApplyOptions) {
  const { uploads, onStep } = options;
  const { nomad } = connections;
  const working = plan.survey.ownsSidecarJob ? await readVersionToKeep(nomad, plan) : undefined;
  const record = new RecordWriter(nomad, plan, working && (await readFallback(nomad, plan, working)));
  await record.begin();
  if (stopsControllerJob(plan)) {
    onStep(`Stopping the job ${CONTROLLER_JOB}`);
    await purgeJob(nomad, CONTROLLER_JOB, systemClock);
  }
  const leftovers = plan.endsPlacement ? await removePlacement(connections, plan, record) : [];

  onStep("Checking the tokens and volumes");
  const tokens = await grantAccess(connections, plan);
  await storeSecrets(nomad, plan, tokens);
  const jobs = jobFilesOf(plan, [...plan.choices.downloads, ...uploads]);
  const { rollout, supply, held } = createRollout(connections, plan, options, working);
  await rollout.prepareClients();
  const submitted = await submitJobs(connections, plan, jobs, onStep);
  await tellStatusLine(connections, plan);

  const result = await rollout.follow(submitted);
  const outcome = await problemsOf({ connections, plan, supply }, result);
  // If a later run has begun meanwhile, it may need the items and tokens that this plan does not.
  if (await record.isLatestRun()) {
    if (hasHealthySidecar(result) && result.missingTasks.length === 0) await record.dropFallback();
    if (outcome.problems.length === 0) await deleteUnusedSecrets(connections, plan, tokens);
  }
  const { canSpread } = result;
  return {
    ...outcome,
    leftovers,
    holds: held.holds(),
    canSpread,
    hasUploaded: supply.hasUploaded,
    isFailedUpdate: isFailedUpdate(plan, result),
    recordIndex: record.index,
  };
}

function stopsControllerJob({ survey, endsPlacement, controllers, volumeTask }: Plan): boolean {
  return survey.ownsControllerJob && (endsPlacement || (controllers === 0 && volumeTask === "none"));
}

async function removePlacement(connections: Connections, { survey }: Plan, record: RecordWriter): Promise<Leftover[]> {
  const held = new HeldClients(connections, systemClock);
  const leftovers = await endPlacement(connections, held, {
    endsRanks: survey.otherPlacers.length === 0,
    sharesConsul: survey.otherInstall.length > 0,
  });
  const holds = held.holds();
  if (holds.length > 0)
    throw new CommandError(
      "held-clients",
      [
        "The controllers have stopped, but held clients keep their ranks or stay ineligible.",
        holdText(holds),
        "Then run this command again.",
      ].join("\n"),
    );
  await record.storeChoices();
  return leftovers;
}

async function submitJobs({ nomad }: Connections, plan: Plan, jobs: JobFiles, onStep: ApplyOptions["onStep"]) {
  const { sidecarJob, controllerJob } = plan.survey;
  const registered = { sidecar: sidecarJob, controller: stopsControllerJob(plan) ? undefined : controllerJob };
  const submitted: SubmittedIndexes = {};
  for (const role of ["controller", "sidecar"] as const) {
    const file = jobs[role];
    if (file === undefined || !(await nomad.differs(file))) continue;
    onStep(`Submitting the ${role} job`);
    if (role === "sidecar" && plan.survey.ownsSidecarJob) await markWorkingVersionStable(nomad, plan.installId);
    submitted[role] = await nomad.submit(file, registered[role]?.modifyIndex ?? 0);
  }
  return submitted;
}

async function deleteUnusedSecrets(connections: Connections, plan: Plan, tokens: Tokens): Promise<void> {
  await storeSecrets(connections.nomad, plan, tokens);
  await revokeAccess(connections, plan.installId, plan);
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
    onStep(`The sidecar on ${client} is not healthy yet: ${problem}. ${consulAdvice(plan, problem) ?? ""}`.trimEnd());
  const onClosedPort = (finding: string) =>
    onStep(
      `${finding} Open UDP port ${plan.listeners.ports["probe"]} between the clients. The install continues to wait.`,
    );
  const onObstacle = (clients: string, obstacle: string) => onStep(`${clients}: ${obstacle}`);
  const held = new HeldClients(connections, systemClock);
  const supply = new Supply(connections.nomad, held, plan, uploads, onUpload, working);
  return {
    supply,
    held,
    rollout: new Rollout({
      connections,
      plan,
      supply,
      held,
      clock: systemClock,
      onProblem,
      onClosedPort,
      onObstacle,
      ...options,
    }),
  };
}

/** Tells the watchdog and the placement leader which of the clients that appear later should get a sidecar. */
export async function tellStatusLine({ consul, datacenter }: Connections, plan: Plan) {
  const { survey, clients, choices, newClientsJoin, knownObstacles } = plan;
  // With these keys, `trust allow` can warn of a list that the sidecars would ignore.
  const scope = { ...choices, knownObstacles, operatorKeys: [...trustOf(plan).operators] };
  if (newClientsJoin) return storeUnattendedScope(consul, datacenter, scope);
  const served = new Set(clients.wanted.map(({ consulNode }) => consulNode));
  const skipped = survey.consulNodes.map(({ node }) => node).filter((node) => !served.has(node));
  return storeSkippedNodes(consul, datacenter, skipped, scope);
}
