/** Says which Nomad clients an install serves. The rules are those of the constraints in nomad/jobs/. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import * as json from "../../../base/json/json-fields.js";

const poolObstacle = json.object({ pool: json.string, reason: json.text });
export type PoolObstacle = ReturnType<typeof poolObstacle.read>;

/** The operator's choices that select clients. Reading drops all others, such as a download's URL. */
export const installScope = json.object({
  datacenters: json.array(json.text),
  pool: json.text,
  excluded: json.array(json.text),
  state: json.text,
  downloads: json.array(json.object({ architecture: json.text })),
  /** The obstacles for which a plan has left a client out. Absent after an install of release 0.11 or earlier. */
  knownObstacles: json.optional(json.array(poolObstacle)),
  /** The sidecars' public operator keys, in lower-case hex. Absent after an install of release 0.12 or earlier. */
  operatorKeys: json.optional(json.array(json.string)),
});
export type InstallScope = ReturnType<typeof installScope.read>;

export const STATE_VOLUME = "hypercore-ibrl-state";
/** This text is data, like the others that reasonIncapable() returns. Do not reword it. */
export const LACKS_EXEC = "lacks the driver exec";
const UPLOADED_ARCHITECTURES = ["amd64", "arm64"];

/** `otherSidecars` has the Consul nodes whose sidecar is not the install's. */
export function reasonOutOfScope(client: ClientDetails, scope: InstallScope, otherSidecars: readonly string[] = []) {
  if (scope.excluded.includes(client.id))
    return otherSidecars.includes(client.consulNode ?? "") ? "has a sidecar of its own" : "is excluded";
  if (scope.pool !== "all" && client.pool !== scope.pool) return `is in the node pool ${client.pool}`;
  if (!allowsDatacenter(scope.datacenters, client.datacenter)) return `is in the Nomad datacenter ${client.datacenter}`;
  return undefined;
}

/** These texts are data: the install stores them in `knownObstacles`, and a reworded one would raise a notice. */
export function reasonIncapable(client: ClientDetails, datacenter: string, { downloads, state }: InstallScope) {
  if (!client.hasExecDriver) return LACKS_EXEC;
  if (client.consulDatacenter === undefined) return "has no Consul agent";
  if (client.consulDatacenter !== datacenter) return `is in the Consul datacenter ${client.consulDatacenter}`;
  const isUploaded = downloads.length === 0;
  const architectures = isUploaded ? UPLOADED_ARCHITECTURES : downloads.map(({ architecture }) => architecture);
  if (!architectures.includes(client.architecture)) return `needs a tarball for ${client.architecture}`;
  if (client.hasVolumePlugin) return undefined;
  if (isUploaded) return "needs --url, because an upload needs the dynamic host volumes of Nomad 1.10";
  return state === "volume" && !client.volumes.has(STATE_VOLUME) ? `lacks the host volume ${STATE_VOLUME}` : undefined;
}

/**
 * Returns the obstacles that cause no notice after this install: those of the ready clients, and the `earlier` ones that
 * may still apply. An earlier one ends when its pool has ready clients, and no client has it, not even one that is down.
 */
export function obstaclesToAccept(
  scope: InstallScope,
  { clients, datacenter }: { clients: readonly ClientDetails[]; datacenter: string },
  earlier: readonly PoolObstacle[],
): PoolObstacle[] {
  const inScope = clients.filter((client) => reasonOutOfScope(client, scope) === undefined);
  const knownObstacles = earlier.filter(({ pool, reason }) => {
    const members = inScope.filter((client) => client.pool === pool);
    const isScaledToZero = !members.some(({ isReady }) => isReady);
    return isScaledToZero || members.some((client) => reasonIncapable(client, datacenter, scope) === reason);
  });
  for (const client of inScope.filter(({ isReady }) => isReady)) {
    const reason = reasonIncapable(client, datacenter, scope);
    if (reason !== undefined && isNewObstacle(client, reason, { ...scope, knownObstacles }))
      knownObstacles.push({ pool: client.pool, reason });
  }
  return knownObstacles;
}

/** Returns false for a scope without the list, whose plan may have named any obstacle. */
export function isNewObstacle({ pool }: ClientDetails, reason: string, { knownObstacles }: InstallScope): boolean {
  return knownObstacles?.every((known) => known.pool !== pool || known.reason !== reason) ?? false;
}
