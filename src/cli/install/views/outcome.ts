/** Words the progress and the result of `hypercore install` and `uninstall`. */
import { holdsOn, holdText } from "../../../agents/nomad/steering/stuck-job.js";
import { listText, someNames } from "../../../base/text/figure-text.js";
import type { Problem } from "../apply/problems.js";
import { isReverted, type Revert, type RevertResult } from "../apply/revert.js";
import { type Stage, STAGES } from "../apply/stages.js";
import { installedRelease } from "../plan/installed.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../names.js";
import type { Plan } from "../plan/plan.js";
import { RECORD_VARIABLE } from "../record.js";
import type { Leftover } from "../apply/end-placement.js";
import type { Removal } from "../remove/uninstall.js";
import { joinLines } from "../../terminal/printable.js";
import { changeLines } from "./changes.js";
import { byReason } from "../plan/some-names.js";
import { sectionsText } from "./sections.js";

const STAGE_TEXTS: Readonly<Record<Stage, string>> = {
  volumes: "waiting for a volume",
  allocation: "waiting for Nomad",
  program: "getting the program",
  start: "starting",
  pin: "joining",
  nomad: "joining",
  rank: "waiting for a rank",
  done: "ready",
};

const REVERT_TEXTS: Readonly<Record<RevertResult, string>> = {
  all: "The jobs and your saved install options were reverted to the last working version.",
  sidecars:
    `The job ${SIDECAR_JOB} was reverted, but Nomad no longer has the previous controller job or install options. ` +
    "The next run uses the new values again, unless you change them.",
  "no-working-version": "Nothing was reverted, because Nomad has no version of this install with a healthy sidecar.",
  "files-deleted":
    "Nothing was reverted, because the Nomad variable no longer holds the files, " +
    "such as certificates, that the working version needs.",
  overtaken: "Nothing was reverted, because another `hypercore install` has started.",
};

export function progressText(stages: readonly Stage[]): string {
  const counts = [...new Set(STAGES.map((stage) => STAGE_TEXTS[stage]))].map(
    (text) => [text, stages.filter((stage) => STAGE_TEXTS[stage] === text).length] as const,
  );
  return `Clients: ${counts.flatMap(([text, count]) => (count === 0 ? [] : `${count} ${text}`)).join(", ")}`;
}

/** `ready` names the clients that run the new job version, and are trusted and ranked. */
export function problemsText(problems: readonly Problem[], ready: readonly string[]): string {
  return joinLines(
    "The install is not complete.",
    ready.length === 0 ? [] : `${someNames(ready)}: Ready.`,
    problemLines(problems),
    "",
  );
}

function problemLines(problems: readonly Problem[]): string[] {
  return byReason(problems).map(([reason, names]) => `${names}: ${reason}`);
}

/** Says in which state a failed run has left the install, and what to do next. */
export function adviceText(plan: Plan, canSpread: boolean, revert: Revert | undefined): string {
  const changes = changeLines(plan).map((line) => `  ${line}`);
  return joinLines(
    revert === undefined ? [] : REVERT_TEXTS[revert.result],
    revert && isReverted(revert.result) ? repairLines(revert) : unrevertedLines(plan, canSpread),
    changes.length === 0 ? [] : ["", "The plan of this run had these changes:", ...changes],
  );
}

function repairLines({ result, problems }: Revert): string[] {
  return [
    problems.length === 0 ? "The sidecars are healthy again." : "The following have not recovered:",
    ...problemLines(problems),
    "Fix the cause, and run `hypercore install` " +
      `again${result === "all" ? " with all the flags for your change" : ""}.`,
  ];
}

function unrevertedLines(plan: Plan, canSpread: boolean): string[] {
  return [
    canSpread && "Nomad will not stop this update, so it may be rolled out to every client.",
    "The jobs remain registered, and Nomad keeps trying to run them.",
    "Fix the cause, and run `hypercore install` again.",
    plan.survey.sidecarJob !== undefined && wayBackText(plan),
    "To remove the jobs, run `hypercore uninstall`.",
  ].filter((line) => line !== false);
}

export function wayBackText({ survey, release }: Plan): string {
  const installed = installedRelease(survey) ?? release;
  if (installed === release) return "To roll back, run `hypercore install` with the previous values.";
  return `To roll back, run \`hypercore install --downgrade\` from release ${installed} with the previous values.`;
}

export function leftoversText(leftovers: readonly Leftover[]): string {
  return joinLines(
    ...leftovers.map(({ what, commands }) => ["", `${what}, run:`, ...commands.map((one) => `  ${one}`)]),
  );
}

export function removalText({ survey, record, purges, endsRanks, steeredJobs }: Removal, columns: number): string {
  const jobs = [survey.ownsSidecarJob && SIDECAR_JOB, survey.ownsControllerJob && CONTROLLER_JOB].filter(
    (id) => id !== false,
  );
  const data =
    "nodes' keys, and everything below ibrl/v1/ in Consul KV: public keys, " +
    "bills, incidents, silences and placement policies";
  const holds = holdsOn(survey.clients, survey.stuckJobs);
  const isSticky = record.choices?.state === "sticky";
  const steered = steeredJobs.map(({ namespace, jobId }) =>
    namespace === survey.namespace ? jobId : `${namespace}/${jobId}`,
  );
  return sectionsText(
    {
      Removes: [
        jobs.length > 0 && `The jobs ${listText(jobs)}.`,
        `The tokens, ACL policies, variables and uploaded programs of the install ${record.id}.`,
        endsRanks && "All ranks in the clients' metadata. Clients that IBRL has made ineligible become eligible.",
        purges && `The ${data}. This cannot be undone.`,
      ],
      Keeps: [
        !purges && `The ${data}. Add --purge to delete these and the variable ${RECORD_VARIABLE}.`,
        !purges &&
          isSticky &&
          "The nodes' keys are not on a volume, so they will be lost even without --purge. " +
            "Uninstall with --purge before you install again.",
        "Your operator key, and everything that you created manually.",
        holds.length > 0 &&
          `The metadata, volumes and eligibility of held clients, until a second run. ${holdText(holds)}`,
      ],
      Affects: [
        steered.length > 0 &&
          `These jobs use IBRL's ranks, which will no longer affect their placement: ${someNames(steered)}. ` +
            "If a job has a constraint on a rank, remove the constraint first.",
      ],
    },
    columns,
  );
}
