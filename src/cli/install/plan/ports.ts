/** Finds the jobs and clients that need one of the sidecar's ports. */
import { someNames } from "../../../base/text/figure-text.js";
import { SIDECAR_JOB } from "../names.js";
import { otherJobs } from "./other-jobs.js";
import type { Plan } from "./plan.js";

export interface PortConflict {
  text: string;
  /** The sidecar job has this port already, so an update takes nothing away from another job. */
  existsAlready: boolean;
}

export function portConflicts(plan: Plan): PortConflict[] {
  const { survey, listeners } = plan;
  const own = survey.registeredJobs.find(
    ({ namespace, jobId }) => namespace === survey.namespace && jobId === SIDECAR_JOB,
  );
  return Object.entries(listeners.ports).flatMap(([listener, port]) => {
    const conflict = conflictOnClients(plan, port) ?? conflictWithJobs(plan, port);
    if (conflict === undefined) return [];
    const flag = listener === "health" ? "--set health-bind-addr" : `--${listener}-port`;
    return { text: `${conflict} Choose another port with ${flag}.`, existsAlready: own?.ports.includes(port) === true };
  });
}

function conflictOnClients({ survey, clients: { wanted } }: Plan, port: number): string | undefined {
  const names = new Map(wanted.map(({ id, name }) => [id, name]));
  const used = survey.portUses
    .filter(({ clientId, jobId, ports }) => names.has(clientId) && jobId !== SIDECAR_JOB && ports.includes(port))
    .map(({ clientId, jobId }) => `${names.get(clientId)} (job ${jobId})`);
  const reserved = wanted
    .filter(({ reservedPorts }) => reservedPorts.some(({ first, last }) => first <= port && port <= last))
    .map(({ name }) => `${name} (reserved)`);

  const taken = [...used, ...reserved];
  return taken.length === 0 ? undefined : `Port ${port} is already in use on ${someNames(taken)}.`;
}

function conflictWithJobs(plan: Plan, port: number): string | undefined {
  const jobs = otherJobs(plan, plan.clients.capable, ({ ports }) => ports.includes(port));
  if (jobs.length === 0) return undefined;
  return `Port ${port} is a static port of the ${jobs.length === 1 ? "job" : "jobs"} ${someNames(jobs)}.`;
}
