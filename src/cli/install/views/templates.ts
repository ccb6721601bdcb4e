/** Words what the install and its moves mean for the templates of the operator's jobs. */
import { isUnknown } from "../../../agents/nomad/calls/service-uses.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { listText } from "../../../base/text/figure-text.js";
import { SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import { TEMPLATE_ADVICE } from "../../../features/steering/moves/stay-reason.js";
import type { Plan } from "../plan/plan.js";

/** The beginning of a loop over all services that makes no lookup of the sidecars. */
export const SKIPPING_LOOP = `{{ range services }}{{ if ne .Name "${SERVICE_NAME}" }}`;

export function templateLines({ survey, selection, controllers }: Plan): string[] {
  const mayMove = controllers > 0 && selection.include.length + survey.movingNamespaces.length > 0;
  const lineFor = (
    matches: (group: Pick<MovableGroup, "templates" | "mayRestart">) => boolean,
    textOf: (jobs: string) => string,
  ) => {
    const names = survey.registeredJobs
      .filter(({ runningGroups = [] }) => runningGroups.some(matches))
      .map(({ namespace, jobId }) => (namespace === survey.namespace ? jobId : `${namespace}/${jobId}`));
    // No other command lists these jobs, so none is left out.
    return names.length === 0 ? [] : [textOf(`the ${names.length === 1 ? "job" : "jobs"} ${listText(names.sort())}`)];
  };
  return [
    ...lineFor(
      ({ templates }) => templates.watchesBeacons,
      (jobs) =>
        `A template of ${jobs} looks up all services. Unless it filters them first, it also watches the sidecars, ` +
        "so the start of the sidecars, their update or heavy packet loss can delay its changes by up to four minutes. " +
        `To prevent that, begin its loop with \`${SKIPPING_LOOP}\`, and close it with a second \`{{ end }}\`.`,
    ),
    ...lineFor(
      ({ templates, mayRestart }) => mayMove && !mayRestart && templates.restarting.some(isUnknown),
      (jobs) =>
        `A template of ${jobs} restarts its task for a service whose name the job does not show. ` +
        `Any service that it could mean therefore gets only urgent moves, and is not rebalanced. ${TEMPLATE_ADVICE}`,
    ),
    ...lineFor(
      ({ templates, mayRestart }) => mayMove && !mayRestart && templates.restartsOnFile,
      (jobs) =>
        `A template of ${jobs} comes from a file, which IBRL cannot read. If it looks up a service, ` +
        `each move of that service restarts its task. ${TEMPLATE_ADVICE}`,
    ),
  ];
}
