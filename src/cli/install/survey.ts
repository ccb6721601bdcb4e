/** Reads what `hypercore install` and `uninstall` must know about a cluster. It changes nothing. */
import type { ConsulAgentConfig } from "../../agents/consul/admin.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import { forEachConcurrently } from "../../agents/for-each-concurrently.js";
import type { ClientDetails, PortUse } from "../../agents/nomad/admin/clients.js";
import type { NomadAdmin } from "../../agents/nomad/admin/connect.js";
import type { SubmittedJob, TaskAllocation } from "../../agents/nomad/admin/jobs.js";
import { decodeJobMeta, JOB_PREFIX } from "../../agents/nomad/job-meta.js";
import { CHECK_ID } from "../../beacon/records/consul-documents.js";
import { leaderLockKey } from "../../features/placement/leader/leader-lock.js";
import { isPlacer } from "../../features/placement/leader/placers.js";
import { readInstances } from "../../sidecar/watch/catalog.js";
import { CommandError } from "../command/command-error.js";
import { readCluster } from "../sources/consul-reader.js";
import type { Connections } from "./connections.js";
import { CONTROLLER_JOB, INSTALL_ID_META, MANUAL_VARIABLES, SECRETS_VARIABLES, SIDECAR_JOB } from "./names.js";
import { type InstallRecord, readRecord } from "./record.js";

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
  portUses: readonly PortUse[];
  /** The allocations of the sidecar job, even if an operator submitted that job by hand. */
  allocations: readonly TaskAllocation[];
  sidecarJob: SubmittedJob | undefined;
  controllerJob: SubmittedJob | undefined;
  ownsSidecarJob: boolean;
  ownsControllerJob: boolean;
  /** The items of the jobs' Nomad variables, by path. */
  variables: ReadonlyMap<string, ReadonlyMap<string, string>>;
  /** The value of the placement leader's lock, if the lock is held. */
  leaderLock: Uint8Array | undefined;
  spawnedWorkloads: readonly string[];
  /** The namespaces with jobs that ask to be moved. */
  movingNamespaces: readonly string[];
  /** The Consul nodes whose sidecar runs outside the job. */
  otherSidecars: readonly string[];
  otherPlacers: readonly string[];
}

/** Rejects with CommandError if IBRL is installed elsewhere in the region, and with the errors of both clients. */
export async function surveyCluster(connections: Connections): Promise<Survey> {
  const { consul, consulAdmin, nomad, namespace, datacenter, consulVersion, consulHasAcls, nomadHasAcls } = connections;
  const elsewhere = (await nomad.jobsInAnyNamespace(SIDECAR_JOB)).find(
    (job) => job.jobId === SIDECAR_JOB && job.namespace !== namespace,
  );
  if (elsewhere !== undefined)
    throw new CommandError(
      "other-namespace",
      `IBRL runs in the Nomad namespace ${elsewhere.namespace}. Set NOMAD_NAMESPACE to it.`,
    );
  const record = await readRecord(nomad);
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
  const movingJobs = await Promise.all([nomad.eligibility.followingJobs(), nomad.eligibility.movableJobs()]);
  const served = new Set(allocations.filter(({ hasEnded }) => !hasEnded).map(({ clientId }) => clientId));
  const jobNodes = new Set(clients.filter(({ id }) => served.has(id)).map(({ consulNode }) => consulNode));
  const isOwn = (job: SubmittedJob | undefined) => record !== undefined && job?.meta.get(INSTALL_ID_META) === record.id;
  return {
    namespace,
    datacenter,
    consulVersion,
    consulHasAcls,
    nomadHasAcls,
    consulAgent: await consulAdmin.agentConfig(),
    consulNodes: (await consul.nodes()).value,
    serverVersions: await nomad.serverVersions(),
    namespaces: await nomad.namespaces(),
    record,
    clients,
    portUses: await nomad.portUses(),
    allocations,
    sidecarJob,
    controllerJob,
    ownsSidecarJob: isOwn(sidecarJob),
    ownsControllerJob: isOwn(controllerJob),
    variables: await readVariables(nomad),
    leaderLock: lock.value?.session === undefined ? undefined : lock.value.value,
    spawnedWorkloads: await readSpawnedWorkloads(nomad),
    movingNamespaces: [...new Set(movingJobs.flat().map((job) => job.namespace))].sort(),
    ...(await readOtherSidecars(connections, jobNodes)),
  };
}

async function readClients(nomad: NomadAdmin): Promise<ClientDetails[]> {
  const clients: ClientDetails[] = [];
  await forEachConcurrently(await nomad.clients(), MAX_CONCURRENT_READS, async ({ id }) => {
    const client = await nomad.clientDetails(id);
    if (client !== undefined) clients.push(client);
  });
  return clients.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** Returns the items of the jobs' variables that exist, by path. */
async function readVariables(nomad: NomadAdmin): Promise<ReadonlyMap<string, ReadonlyMap<string, string>>> {
  const variables = new Map<string, ReadonlyMap<string, string>>();
  for (const path of [...Object.values(SECRETS_VARIABLES), ...MANUAL_VARIABLES]) {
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
async function readOtherSidecars({ consul, datacenter }: Connections, jobNodes: ReadonlySet<string | undefined>) {
  const otherSidecars = (await readInstances(consul)).value
    .filter(({ checks }) => checks.every(({ id, status }) => status !== "critical" || !LIVENESS_CHECKS.has(id)))
    .map(({ node }) => node)
    .filter((node) => !jobNodes.has(node));
  const views = otherSidecars.length === 0 ? [] : await readCluster(consul, { datacenter });
  const otherPlacers = views.filter((view) => otherSidecars.includes(view.name) && isPlacer(view));
  return { otherSidecars, otherPlacers: otherPlacers.map(({ name }) => name) };
}
