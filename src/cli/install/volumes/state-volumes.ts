/** Creates and deletes the dynamic host volumes in which the sidecars of a Nomad job store their keys. */
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import type { NomadVolumes, VolumeClient } from "../../../agents/nomad/volumes.js";
import { STATE_VOLUME } from "../../../features/placement/install/scope.js";
import type { Clock } from "../../../runtime/clock.js";

export const JOB_ID = "hypercore-ibrl";
export const VOLUME_NAME = STATE_VOLUME;
const MAX_CONCURRENT_CHANGES = 4;
/** `nomad job stop` returns before the sidecars have exited, and they use their volumes until then. */
const RELEASE_TIMEOUT_MS = 60_000;
const READY_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 2_000;

/** The fields have the meaning of the job's variables. A datacenter can contain `*`, and the pool can be `all`. */
export interface VolumeRequest {
  datacenters: readonly string[];
  pool: string;
  userId: number;
}

/** Names the clients whose volume was changed, and those for which that failed. */
export interface VolumeChanges {
  done: string[];
  failed: { client: string; reason: string }[];
}

/**
 * Gives each ready client that can run the job a volume, unless it has one. Such a client is new, so no hold applies: its
 * arrival has already made Nomad evaluate the jobs that the volume does. Rejects with NomadError.
 */
export async function createStateVolumes(volumes: NomadVolumes, request: VolumeRequest): Promise<VolumeChanges> {
  const changes: VolumeChanges = { done: [], failed: [] };
  const clients = (await volumes.clientsWithout(VOLUME_NAME)).filter((client) => canRunJob(client, request));
  const supported = clients.filter(hasDynamicVolumes);
  for (const { name, version } of clients.filter((client) => !hasDynamicVolumes(client)))
    changes.failed.push({ client: name, reason: `it runs Nomad ${version}, and dynamic host volumes need 1.10` });
  if (supported.length === 0) return changes;
  // A client reports a new volume only some seconds after the servers know it.
  const pending = new Set((await volumes.named(VOLUME_NAME)).map(({ clientId }) => clientId));
  const missing = supported.filter(({ id }) => !pending.has(id));
  await forEachConcurrently(missing, MAX_CONCURRENT_CHANGES, ({ id, name }) =>
    recordOutcome(changes, name, volumes.create(VOLUME_NAME, id, request.userId)),
  );
  return changes;
}

/**
 * Waits until the clients report their new volumes, because Nomad places no sidecar before that. A client that takes
 * too long counts as failed. Rejects with NomadError.
 */
export async function waitUntilReady(
  volumes: NomadVolumes,
  { done, failed }: VolumeChanges,
  clock: Clock,
): Promise<VolumeChanges> {
  const deadlineMs = clock.monoMs() + READY_TIMEOUT_MS;
  let pending = done;
  while (pending.length > 0 && clock.monoMs() < deadlineMs) {
    await clock.sleep(POLL_INTERVAL_MS);
    const without = await volumes.clientsWithout(VOLUME_NAME);
    // A client that is down can have the name of the one that replaced it.
    pending = pending.filter((client) => without.some(({ name, isReady }) => isReady && name === client));
  }
  const late = pending.map((client) => ({
    client,
    reason: "its volume was created, but is still not ready after a minute",
  }));
  return { done: done.filter((client) => !pending.includes(client)), failed: [...failed, ...late] };
}

/** Deletes the volumes of this name, except on held clients, and names their clients by ID. Rejects with NomadError. */
export async function deleteVolumes(
  volumes: NomadVolumes,
  { name, force, isHeld }: { name: string; force: boolean; isHeld: (clientId: string) => Promise<boolean> },
  clock: Clock,
): Promise<VolumeChanges> {
  const changes: VolumeChanges = { done: [], failed: [] };
  const deadlineMs = clock.monoMs() + RELEASE_TIMEOUT_MS;
  const deleteWhenReleased = async (id: string): Promise<void> => {
    try {
      await volumes.delete(id, force);
    } catch (error) {
      const isInUse = error instanceof NomadError && error.code === "conflict";
      if (!isInUse || clock.monoMs() >= deadlineMs) throw error;
      await clock.sleep(POLL_INTERVAL_MS);
      await deleteWhenReleased(id);
    }
  };
  await forEachConcurrently(await volumes.named(name), MAX_CONCURRENT_CHANGES, async ({ id, clientId }) => {
    if (!(await isHeld(clientId))) await recordOutcome(changes, clientId, deleteWhenReleased(id));
  });
  return changes;
}

/** One client's failure does not stop the others. An error that all of them would get is thrown. */
async function recordOutcome(changes: VolumeChanges, client: string, change: Promise<void>): Promise<void> {
  try {
    await change;
    changes.done.push(client);
  } catch (error) {
    if (!(error instanceof NomadError) || ["permission", "unreachable", "no-leader"].includes(error.code)) throw error;
    changes.failed.push({ client, reason: error.message });
  }
}

function hasDynamicVolumes({ version }: VolumeClient): boolean {
  return nomadHas("dynamicHostVolumes", version);
}

function canRunJob(client: VolumeClient, { datacenters, pool }: VolumeRequest): boolean {
  const isInPool = pool === "all" || pool === client.pool;
  const isInDatacenter = allowsDatacenter(datacenters, client.datacenter);
  return client.isReady && client.hasExecDriver && isInPool && isInDatacenter;
}
