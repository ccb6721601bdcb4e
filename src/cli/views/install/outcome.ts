/** Words the progress and the result of `hypercore install` and `uninstall`. */
import { listText } from "../../../beacon/text/figure-text.js";
import type { Problem } from "../../install/apply/problems.js";
import { type Stage, STAGES } from "../../install/apply/stages.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../../install/names.js";
import { RECORD_VARIABLE } from "../../install/record.js";
import type { Leftover } from "../../install/remove/end-placement.js";
import type { Removal } from "../../install/remove/uninstall.js";
import { joinLines } from "../../terminal/printable.js";
import { byReason, someNames } from "./names.js";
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

export function progressText(stages: readonly Stage[]): string {
  const counts = [...new Set(STAGES.map((stage) => STAGE_TEXTS[stage]))].map(
    (text) => [text, stages.filter((stage) => STAGE_TEXTS[stage] === text).length] as const,
  );
  return `Clients: ${counts.flatMap(([text, count]) => (count === 0 ? [] : `${count} ${text}`)).join(", ")}`;
}

export function problemsText(problems: readonly Problem[]): string {
  return joinLines(
    "The install is not complete.",
    byReason(problems).map(([reason, names]) => `${names}: ${reason}`),
    "When that is mended, run `hypercore install` again.",
  );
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
  const data = "nodes' keys, and everything below ibrl/v1/ in Consul KV: pins, bills, incidents, silences and policies";
  const isSticky = record.choices?.state === "sticky";
  const steered = steeredJobs.map(({ namespace, jobId }) =>
    namespace === survey.namespace ? jobId : `${namespace}/${jobId}`,
  );
  return sectionsText(
    {
      Removes: [
        jobs.length > 0 && `The jobs ${listText(jobs)}.`,
        `The tokens, policies, variables and uploaded programs of the install ${record.id}.`,
        endsRanks && "All ranks. Clients that IBRL has made ineligible become eligible.",
        purges && `For good, the ${data}.`,
      ],
      Keeps: [
        !purges && `The ${data}. --purge deletes them, and the variable ${RECORD_VARIABLE}.`,
        !purges &&
          isSticky &&
          "The keys have no volume, so they are lost all the same. Use --purge before you install again.",
        "Your operator key, and everything that was made by hand.",
      ],
      Affects: [
        steered.length > 0 &&
          `These jobs name ranks, and are not steered any more: ${someNames(steered)}. Remove a constraint on a rank first.`,
      ],
    },
    columns,
  );
}
