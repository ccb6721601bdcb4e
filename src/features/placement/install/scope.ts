/** Says which Nomad clients an install serves. The rules are those of the constraints in nomad/jobs/. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import * as json from "../../../base/json/json-fields.js";
import { omitUndefined } from "../../../base/omit-undefined.js";

/** Releases up to 0.16 store only an obstacle's reason. These patterns give its code, and capture the code's detail. */
const STORED_REASONS = {
  "no-exec": /^lacks the driver exec$/,
  "no-consul": /^has no Consul agent$/,
  datacenter: /^is in the Consul datacenter (.+)$/,
  architecture: /^needs a tarball for (.+)$/,
  "no-volume-plugin": /^needs --url/,
  "no-volume": /^lacks the host volume/,
};

const poolObstacle = json.mapped(
  json.object({ pool: json.string, code: json.optional(json.text), reason: json.text }),
  (known) => ({ ...known, ...omitUndefined({ code: known.code ?? codeOfStored(known.reason) }) }),
);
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

export function reasonIncapable(client: ClientDetails, datacenter: string, scope: InstallScope) {
  return obstacleOf(client, datacenter, scope)?.reason;
}

/** Says why the client cannot run a sidecar. A watchdog of release 0.16 compares the reasons, so do not reword them. */
export function obstacleOf(client: ClientDetails, datacenter: string, { downloads, state }: InstallScope) {
  const { consulDatacenter, architecture } = client;
  if (!client.hasExecDriver) return { code: "no-exec", reason: LACKS_EXEC };
  if (consulDatacenter === undefined) return { code: "no-consul", reason: "has no Consul agent" };
  if (consulDatacenter !== datacenter)
    return { code: `datacenter:${consulDatacenter}`, reason: `is in the Consul datacenter ${consulDatacenter}` };
  const isUploaded = downloads.length === 0;
  const architectures = isUploaded ? UPLOADED_ARCHITECTURES : downloads.map((one) => one.architecture);
  if (!architectures.includes(architecture))
    return { code: `architecture:${architecture}`, reason: `needs a tarball for ${architecture}` };
  if (client.hasVolumePlugin) return undefined;
  if (isUploaded)
    return {
      code: "no-volume-plugin",
      reason: "needs --url, because an upload needs the dynamic host volumes of Nomad 1.10",
    };
  if (state !== "volume" || client.volumes.has(STATE_VOLUME)) return undefined;
  return { code: "no-volume", reason: `lacks the host volume ${STATE_VOLUME}` };
}

function codeOfStored(reason: string): string | undefined {
  const codeBy = ([code, pattern]: [string, RegExp]) => pattern.exec(reason)?.with(0, code).join(":");
  return Object.entries(STORED_REASONS).map(codeBy).find(Boolean);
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
  const knownObstacles = earlier.filter(({ pool, code }) => {
    const members = inScope.filter((client) => client.pool === pool);
    const isScaledToZero = !members.some(({ isReady }) => isReady);
    const present = members.flatMap((client) => obstacleOf(client, datacenter, scope) ?? []);
    return isScaledToZero || present.some((obstacle) => obstacle.code === code);
  });
  for (const client of inScope.filter(({ isReady }) => isReady)) {
    const obstacle = obstacleOf(client, datacenter, scope);
    if (obstacle !== undefined && isNewObstacle(client, obstacle.code, { ...scope, knownObstacles }))
      knownObstacles.push({ pool: client.pool, ...obstacle });
  }
  return knownObstacles;
}

/** Returns false for a scope without the list, whose plan may have named any obstacle. */
export function isNewObstacle({ pool }: ClientDetails, code: string, { knownObstacles }: InstallScope): boolean {
  return knownObstacles?.every((known) => known.pool !== pool || known.code !== code) ?? false;
}
