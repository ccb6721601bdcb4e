/** Reads what `hypercore install` and `uninstall` must know about a cluster. It changes nothing. */
import { isDeepStrictEqual } from "node:util";
import type { ConsulAgentConfig } from "../../agents/consul/admin.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import { forEachConcurrently } from "../../base/for-each-concurrently.js";
import { compareNames } from "../../base/text/natural-order.js";
import type { ClientDetails, HostVolume } from "../../agents/nomad/admin/clients.js";
import type { NomadAdmin } from "../../agents/nomad/admin/connect.js";
import type { SubmittedJob, TaskAllocation } from "../../agents/nomad/admin/jobs.js";
import type { PortUse, RegisteredJob } from "../../agents/nomad/admin/ports.js";
import { nomadHas } from "../../agents/nomad/admin/versions.js";
import type { StuckJob } from "../../agents/nomad/steering/stuck-job.js";
import { decodeJobMeta, JOB_PREFIX } from "../../agents/nomad/job-meta.js";
import { CHECK_ID } from "../../beacon/records/consul-documents.js";
import type { PoolObstacle } from "../../features/placement/install/scope.js";
import { readStoredScope } from "../../features/placement/install/stored-scope.js";
import { leaderLockKey } from "../../features/placement/leader/leader-lock.js";
import { isPlacer } from "../../features/placement/leader/placers.js";
import { readInstances } from "../../sidecar/watch/catalog.js";
import { CommandError } from "../command/command-error.js";
import { readCluster } from "../sources/consul-reader.js";
import type { Connections } from "./connections.js";
import { readStuckJobs } from "./held-clients.js";
import {
  CONTROLLER_JOB,
  INSTALL_ID_META,
  PROGRAM_VOLUME,
  SECRETS_VARIABLES,
  SIDECAR_JOB,
  STATE_VOLUME,
  VARIABLES_OF_0_8,
} from "./names.js";
import { type InstallRecord, readRecord, stalePlanError } from "./record.js";
import { type ItemsInUse, readItemsInUse, readTokens, type Tokens } from "./stored-secrets.js";

const MAX_CONCURRENT_READS = 8;
const LIVENESS_CHECKS = new Set(["serfHealth", CHECK_ID]);

export interface Survey extends Pick<
  Connections,
  "namespace" | "datacenter" | "consulVersion" | "consulHasAcls" | "nomadHasAcls"
> {
  consulAgent: ConsulAgentConfig;
  consulNodes: readonly CatalogNode[];
  serverVersions: readonly string[];
  namespaces: readonly string[];
  record: InstallRecord | undefined;
  clients: readonly ClientDetails[];
  /** The obstacles that the last run has accepted. */
  knownObstacles: readonly PoolObstacle[];
  portUses: readonly PortUse[];
  registeredJobs: readonly RegisteredJob[];
  /** The operator's jobs whose failed or rejected update a change of a client would resume. */
  stuckJobs: readonly StuckJob[];
  /** IBRL's volumes that belong to another Nomad namespace. */
  foreignVolumes: readonly HostVolume[];
  /** The allocations of the sidecar job. */
  allocations: readonly TaskAllocation[];
  sidecarJob: SubmittedJob | undefined;
  controllerJob: SubmittedJob | undefined;
  /** While Nomad keeps a failed deployment of the sidecar job, it starts no new one, and so checks no health. */
  hasFailedDeployment: boolean;
  ownsSidecarJob: boolean;
  ownsControllerJob: boolean;
  /** The items of the jobs' Nomad variables, by path. */
  variables: ReadonlyMap<string, ReadonlyMap<string, string>>;
  itemsInUse: ItemsInUse;
  tokens: Tokens;
  /** The value of the placement leader's lock, if the lock is held. */
  leaderLock: Uint8Array | undefined;
  spawnedWorkloads: readonly string[];
  /** The namespaces with jobs that ask to be moved. */
  movingNamespaces: readonly string[];
  /** The Consul nodes whose sidecar runs outside the job. */
  otherSidecars: readonly string[];
  otherPlacers: readonly string[];
  /** The Consul nodes whose sidecar belongs to the job of another Nomad namespace or region. */
  otherInstall: readonly { node: string; namespace: string }[];
}

/** Rejects with CommandError if IBRL is installed elsewhere in the region, and with the errors of both clients. */
export async function surveyCluster(connections: Connections): Promise<Survey> {
  const { consul, consulAdmin, nomad, namespace, datacenter, consulVersion, consulHasAcls, nomadHasAcls } = connections;
  const elsewhere = (await nomad.jobsInAnyNamespace(SIDECAR_JOB)).find(
    (job) => job.jobId === SIDECAR_JOB && job.namespace !== namespace,
  );
  const record = await readRecord(nomad);
  if (elsewhere !== undefined && record === undefined)
    throw new CommandError(
      "other-namespace",
      `IBRL runs in the Nomad namespace ${elsewhere.namespace}. Set NOMAD_NAMESPACE to it.`,
    );
  if (record !== undefined && record.consulDatacenter !== datacenter)
    throw new CommandError(
      "other-datacenter",
      `This Nomad region's install is for the Consul datacenter ${record.consulDatacenter}. Set CONSUL_HTTP_ADDR to an agent there.`,
    );
  const [clients, allocations, sidecarJob, controllerJob, lock] = await Promise.all([
    readClients(nomad),
    nomad.taskAllocations(SIDECAR_JOB),
    nomad.submittedJob(SIDECAR_JOB),
    nomad.submittedJob(CONTROLLER_JOB),
    consul.kvGet(leaderLockKey(datacenter)),
  ]);
  const movingJobs = await nomad.steering.movableJobs({ withLeaving: true });
  const served = new Set(allocations.filter(({ hasEnded }) => !hasEnded).map(({ clientId }) => clientId));
  const jobNodes = new Set(clients.filter(({ id }) => served.has(id)).map(({ consulNode }) => consulNode));
  const serverVersions = await nomad.serverVersions();
  const hasVolumes = serverVersions.every((version) => nomadHas("dynamicHostVolumes", version));
  const volumes = hasVolumes ? await nomad.volumesInAnyNamespace() : [];
  const isOwn = (job: SubmittedJob | undefined) => record !== undefined && job?.meta.get(INSTALL_ID_META) === record.id;
  return {
    namespace,
    datacenter,
    consulVersion,
    consulHasAcls,
    nomadHasAcls,
    consulAgent: await consulAdmin.agentConfig(),
    consulNodes: (await consul.nodes()).value,
    serverVersions,
    namespaces: await nomad.namespaces(),
    record,
    clients,
    knownObstacles: (await readStoredScope(consul, datacenter, {}))?.scope?.knownObstacles ?? [],
    portUses: await nomad.portUses(),
    registeredJobs: await nomad.registeredJobs(),
    stuckJobs: await readStuckJobs(connections),
    foreignVolumes: volumes.filter(
      (one) => one.namespace !== namespace && [STATE_VOLUME, PROGRAM_VOLUME].includes(one.name),
    ),
    allocations,
    sidecarJob,
    controllerJob,
    hasFailedDeployment: sidecarJob !== undefined && (await nomad.latestDeployment(SIDECAR_JOB))?.hasFailed === true,
    ownsSidecarJob: isOwn(sidecarJob),
    ownsControllerJob: isOwn(controllerJob),
    variables: await readVariables(nomad),
    itemsInUse: await readItemsInUse(nomad),
    tokens: await readTokens(connections, record?.id),
    leaderLock: lock.value?.session === undefined ? undefined : lock.value.value,
    spawnedWorkloads: await readSpawnedWorkloads(nomad),
    movingNamespaces: [...new Set(movingJobs.map((job) => job.namespace))].sort(),
    ...(await readOtherSidecars(connections, clients, jobNodes)),
  };
}

/** Reads the cluster again after a question. Rejects with CommandError if the install has changed meanwhile. */
export async function surveyAgain(connections: Connections, earlier: Survey): Promise<Survey> {
  const installIn = ({ record, sidecarJob, controllerJob, variables, tokens }: Survey) => [
    record,
    sidecarJob?.modifyIndex,
    controllerJob?.modifyIndex,
    variables,
    tokens,
  ];
  const survey = await surveyCluster(connections);
  if (!isDeepStrictEqual(installIn(survey), installIn(earlier))) throw stalePlanError();
  return survey;
}

async function readClients(nomad: NomadAdmin): Promise<ClientDetails[]> {
  const clients: ClientDetails[] = [];
  await forEachConcurrently(await nomad.clients(), MAX_CONCURRENT_READS, async ({ id }) => {
    const client = await nomad.clientDetails(id);
    if (client !== undefined) clients.push(client);
  });
  return clients.sort((a, b) => compareNames(a.name, b.name));
}

/** Returns the items of the jobs' variables that exist, by path. */
async function readVariables(nomad: NomadAdmin): Promise<ReadonlyMap<string, ReadonlyMap<string, string>>> {
  const variables = new Map<string, ReadonlyMap<string, string>>();
  for (const path of [...Object.values(SECRETS_VARIABLES), ...Object.values(VARIABLES_OF_0_8)]) {
    const variable = await nomad.variable(path);
    if (variable !== undefined) variables.set(path, variable.items);
  }
  return variables;
}

/** Returns the job IDs of the workloads from `cluster spawn` that are not stopped. */
async function readSpawnedWorkloads(nomad: NomadAdmin): Promise<string[]> {
  const spawned: string[] = [];
  const listed = (await nomad.jobs(JOB_PREFIX)).value.filter(({ stopped }) => !stopped);
  await forEachConcurrently(listed, MAX_CONCURRENT_READS, async ({ id }) => {
    const job = await nomad.submittedJob(id);
    if (job?.isFinished === false && decodeJobMeta(job.meta) !== undefined) spawned.push(id);
  });
  return spawned.sort();
}

/** Names the Consul nodes whose sidecar runs, but not in the job. */
async function readOtherSidecars(
  { consul, datacenter, namespace }: Connections,
  clients: readonly ClientDetails[],
  jobNodes: ReadonlySet<string | undefined>,
) {
  const otherSidecars = (await readInstances(consul)).value
    .filter(({ checks }) => checks.every(({ id, status }) => status !== "critical" || !LIVENESS_CHECKS.has(id)))
    .map(({ node }) => node)
    .filter((node) => !jobNodes.has(node));
  const views = otherSidecars.length === 0 ? [] : await readCluster(consul, { datacenter });
  const others = views.filter(({ name }) => otherSidecars.includes(name));
  // Each sidecar publishes its client's allocations, so this also finds an install in an unrelated Nomad cluster.
  const otherInstall = others.flatMap(({ name, state }) => {
    const isInRegion = clients.some(({ id }) => id === state?.record.nomadNodeId);
    const allocation = state?.record.workloads?.find(
      (one) => one.job === SIDECAR_JOB && (!isInRegion || one.namespace !== namespace),
    );
    return allocation === undefined ? [] : { node: name, namespace: allocation.namespace };
  });
  return { otherSidecars, otherPlacers: others.filter(isPlacer).map(({ name }) => name), otherInstall };
}
