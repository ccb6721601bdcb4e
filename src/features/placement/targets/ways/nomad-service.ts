/** Finds a service in Nomad's registry, which knows each instance's client and datacenter, but not its health. */
import type { NomadUserJobs } from "../../../../agents/nomad/user-jobs.js";
import { PlacementError } from "../../placement-error.js";
import type { Instance } from "../instance.js";

export type NomadRegistry = Pick<NomadUserJobs, "serviceInstances">;

/** Rejects with PlacementError or NomadError. */
export async function instancesInNomad(
  registry: NomadRegistry | undefined,
  { service, namespace }: { service: string; namespace: string },
  signal: AbortSignal | undefined,
): Promise<Instance[]> {
  if (registry === undefined)
    throw new PlacementError("invalid", `to find the Nomad service "${service}", set NOMAD_ADDR or omit --consul`);
  const registered = await registry.serviceInstances(service, namespace, { signal });
  return registered.map(({ clientId, datacenter, tags }) => ({ node: clientId, tags, zone: datacenter }));
}
