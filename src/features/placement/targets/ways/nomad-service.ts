/** Finds a service in Nomad's registry, which knows each instance's client and datacenter, but not its health. */
import { undefinedOnError } from "../../../../agents/agent-error.js";
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import { PlacementError } from "../../placement-error.js";
import type { Instance } from "../instance.js";

export type NomadRegistry = Pick<NomadUserJobs, "serviceInstances" | "clientsOutside">;

/** A database keeps running on a client that is ineligible or drains, and such a client is ready. */
const READY_CLIENTS = 'Status == "ready"';

/** Rejects with PlacementError or NomadError. */
export async function instancesInNomad(
  registry: NomadRegistry | undefined,
  { service, namespace }: { service: string; namespace: string },
  signal: AbortSignal | undefined,
): Promise<Instance[]> {
  if (registry === undefined)
    throw new PlacementError("invalid", `to find the Nomad service "${service}", set NOMAD_ADDR or omit --consul`);
  const registered = await registry.serviceInstances(service, namespace, { signal });
  if (registered.length === 0) return [];
  // Nomad keeps the entries of a disconnected client. For a token without node:read, all entries count.
  const notReady = new Set(await undefinedOnError("permission", registry.clientsOutside(READY_CLIENTS)));
  return registered.map(({ clientId, datacenter, tags }) => ({
    node: clientId,
    tags,
    zone: datacenter,
    unusable: notReady.has(clientId) ? "not-ready" : undefined,
  }));
}
