/** Decides which Nomad clients get a sidecar. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { reasonIncapable, reasonOutOfScope } from "../../../features/placement/install/scope.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";

export interface ClientSelection {
  /** The clients that are ready and eligible, and can run the job. The install waits for them. */
  wanted: ClientDetails[];
  /** The clients that can run the job, whether or not they take work now. */
  capable: ClientDetails[];
  leftOut: { client: ClientDetails; reason: string }[];
}

export function selectClients(survey: Pick<Survey, "clients" | "datacenter" | "otherSidecars">, choices: Choices) {
  const selection: ClientSelection = { wanted: [], capable: [], leftOut: [] };
  for (const client of survey.clients) {
    const obstacle =
      reasonOutOfScope(client, choices, survey.otherSidecars) ?? reasonIncapable(client, survey.datacenter, choices);
    if (obstacle === undefined) selection.capable.push(client);
    const reason = client.isReady ? (obstacle ?? (client.isEligible ? undefined : "is not eligible")) : "is down";
    if (reason === undefined) selection.wanted.push(client);
    else selection.leftOut.push({ client, reason });
  }
  return selection;
}

/**
 * Returns the clients because of which Nomad creates no deployment for the sidecars. Nomad looks at every eligible client
 * in the job's pool and datacenters, whatever the job's constraints say.
 */
export function clientsWithoutDeployments({ clients }: Pick<Survey, "clients">, choices: Choices): ClientDetails[] {
  const scope = { ...choices, excluded: [] };
  return clients
    .filter((client) => client.isReady && client.isEligible && reasonOutOfScope(client, scope) === undefined)
    .filter(({ version }) => !nomadHas("systemDeployments", version));
}

/** Returns true if Nomad creates no deployment for the sidecars because an earlier one has failed. Any server may decide that. */
export function isBlockedByFailedDeployment(survey: Pick<Survey, "hasFailedDeployment" | "serverVersions">): boolean {
  return survey.hasFailedDeployment && !survey.serverVersions.every((one) => nomadHas("deploymentAfterFailure", one));
}
