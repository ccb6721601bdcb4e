/** Decides which Nomad clients get a sidecar. The rules are those of the constraints in nomad/jobs/. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { matchesGlob } from "../../sources/volumes/state-volumes.js";
import { STATE_VOLUME } from "../names.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";

export interface ClientSelection {
  /** These clients are ready and eligible, and can run the job. The install waits for them. */
  wanted: ClientDetails[];
  /** These can run the job, whether or not they take work now. */
  capable: ClientDetails[];
  leftOut: { client: ClientDetails; reason: string }[];
}

const UPLOADED_ARCHITECTURES = ["amd64", "arm64"];

export function selectClients(survey: Pick<Survey, "clients" | "datacenter" | "otherSidecars">, choices: Choices) {
  const selection: ClientSelection = { wanted: [], capable: [], leftOut: [] };
  for (const client of survey.clients) {
    const obstacle = reasonOutOfScope(client, survey, choices) ?? reasonIncapable(client, survey.datacenter, choices);
    if (obstacle === undefined) selection.capable.push(client);
    const reason = client.isReady ? (obstacle ?? (client.isEligible ? undefined : "is not eligible")) : "is down";
    if (reason === undefined) selection.wanted.push(client);
    else selection.leftOut.push({ client, reason });
  }
  return selection;
}

function reasonOutOfScope(client: ClientDetails, { otherSidecars }: Pick<Survey, "otherSidecars">, choices: Choices) {
  if (choices.excluded.includes(client.id))
    return otherSidecars.includes(client.consulNode ?? "") ? "has a sidecar of its own" : "is excluded";
  return reasonOutsideJob(client, choices);
}

/**
 * Returns the clients because of which Nomad creates no deployment for the sidecars. Nomad looks at every eligible client
 * in the job's pool and datacenters, whatever the job's constraints say.
 */
export function clientsWithoutDeployments({ clients }: Pick<Survey, "clients">, choices: Choices): ClientDetails[] {
  return clients
    .filter((client) => client.isReady && client.isEligible && reasonOutsideJob(client, choices) === undefined)
    .filter(({ version }) => !nomadHas("systemDeployments", version));
}

function reasonOutsideJob(client: ClientDetails, choices: Choices) {
  if (choices.pool !== "all" && client.pool !== choices.pool) return `is in the node pool ${client.pool}`;
  if (!choices.datacenters.some((pattern) => matchesGlob(client.datacenter, pattern)))
    return `is in the Nomad datacenter ${client.datacenter}`;
  return undefined;
}

export function reasonIncapable(client: ClientDetails, datacenter: string, { downloads, state }: Choices) {
  if (!client.hasExecDriver) return "lacks the driver exec";
  if (client.consulDatacenter === undefined) return "has no Consul agent";
  if (client.consulDatacenter !== datacenter) return `is in the Consul datacenter ${client.consulDatacenter}`;
  const isUploaded = downloads.length === 0;
  const architectures = isUploaded ? UPLOADED_ARCHITECTURES : downloads.map(({ architecture }) => architecture);
  if (!architectures.includes(client.architecture)) return `needs a tarball for ${client.architecture}`;
  if (client.hasVolumePlugin) return undefined;
  if (isUploaded) return "needs --url, because an upload needs the dynamic host volumes of Nomad 1.10";
  return state === "volume" && !client.volumes.has(STATE_VOLUME) ? `lacks the host volume ${STATE_VOLUME}` : undefined;
}
