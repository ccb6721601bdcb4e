/** Reads all that an install keeps in the cluster, so that a run can tell whether it has changed anything. */
import { nomadHas } from "../../agents/nomad/admin/versions.js";
import { readStoredScope } from "../../features/placement/install/stored-scope.js";
import type { Connections } from "./connections.js";
import { aclName, CONTROLLER_JOB, PROGRAM_VOLUME, SECRETS_VARIABLES, SIDECAR_JOB, STATE_VOLUME } from "./names.js";
import type { Plan } from "./plan/plan.js";
import { readRecord } from "./record.js";

/** Leaves out the record's index, which every run raises to lock out other runs. Rejects with the errors of both clients. */
export async function readFootprint(connections: Connections, { installId, survey }: Plan) {
  const { consul, consulAdmin, nomad, datacenter, consulHasAcls, nomadHasAcls } = connections;
  const isOwn = (name: string) => name.startsWith(aclName(installId, ""));
  const consulPolicies = consulHasAcls ? (await consulAdmin.policies()).filter(({ name }) => isOwn(name)) : [];
  const nomadPolicies = nomadHasAcls ? (await nomad.policyNames()).filter(isOwn) : [];
  const hasVolumes = survey.serverVersions.every((version) => nomadHas("dynamicHostVolumes", version));
  const volumeIds = async (name: string) => new Set((await nomad.volumes.named(name)).map(({ id }) => id));
  const jobState = async (jobId: string) => ({
    version: (await nomad.submittedJob(jobId))?.version,
    allocations: new Set(
      (await nomad.taskAllocations(jobId)).flatMap(({ id, isWanted, hasEnded }) => (isWanted && !hasEnded ? id : [])),
    ),
  });
  return {
    record: { ...(await readRecord(nomad)), index: 0 },
    jobs: await Promise.all([SIDECAR_JOB, CONTROLLER_JOB].map(jobState)),
    filesAndTokens: await Promise.all(Object.values(SECRETS_VARIABLES).map((path) => nomad.variable(path))),
    consulRules: await Promise.all(consulPolicies.map(({ id }) => consulAdmin.policyRules(id))),
    nomadRules: await Promise.all(nomadPolicies.map((name) => nomad.policy(name))),
    volumes: hasVolumes ? await Promise.all([STATE_VOLUME, PROGRAM_VOLUME].map(volumeIds)) : [],
    scope: await readStoredScope(consul, datacenter, {}),
  };
}
