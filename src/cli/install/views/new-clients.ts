/** Words what a client needs if it joins the cluster after the install. */
import { NOMAD_SINCE, nomadHas } from "../../../agents/nomad/admin/versions.js";
import { listText } from "../../../base/text/figure-text.js";
import { STATE_VOLUME } from "../names.js";
import type { Plan } from "../plan/plan.js";

export function newClientLines(plan: Plan) {
  return [
    joinText(plan),
    createVolumesText(plan),
    prerequisitesText(plan),
    plan.rebootsNeedInstall &&
      `With ACLs and Nomad before ${NOMAD_SINCE.evaluateJobPermission}, ` +
        "you must run `hypercore install` again when a client comes back after being down.",
    trustText(plan),
  ];
}

function joinText({ choices, newClientsJoin, newClientsNeedVolume }: Plan): string {
  const volume = `the empty host volume ${STATE_VOLUME}`;
  if (newClientsJoin)
    return `New clients get a sidecar automatically${newClientsNeedVolume ? ` if their machine image has ${volume}` : ""}.`;
  const steps = [
    ...(choices.downloads.length === 0 ? ["add --url"] : []),
    ...(newClientsNeedVolume ? [`put ${volume} into your machine image`] : []),
  ];
  return (
    "You must run `hypercore install` again after adding a client, " +
    `unless you ${listText(steps)}. See docs/how-to/use-an-autoscaler.md.`
  );
}

function createVolumesText({ newClientsNeedVolume, clients, nomadVersion }: Plan): string | false {
  if (!newClientsNeedVolume || clients.capable.every(({ volumes }) => volumes.get(STATE_VOLUME) === "static"))
    return false;
  const risk = nomadHas("safeVolumeCreation", nomadVersion)
    ? ""
    : `, but before Nomad ${NOMAD_SINCE.safeVolumeCreation} the permission ` +
      "that it needs can be used to gain root on every client (CVE-2026-7474)";
  return `With --create-volumes, the machine image does not need a host volume${risk}.`;
}

function prerequisitesText({ choices, listeners, survey }: Plan): string {
  const { probe } = listeners.ports;
  const needs = [
    "the exec driver",
    `a Consul agent in ${survey.datacenter}`,
    ...(choices.downloads.length > 0 ? ["access to the download URL"] : []),
    ...(probe === undefined ? [] : [`UDP port ${probe} open to the other clients`]),
  ];
  return `Each client needs ${listText(needs)}.`;
}

export function obstacleLines({ knownObstacles }: Plan): string[] {
  if (knownObstacles.length === 0) return [];
  return [
    ...knownObstacles.map(
      ({ pool, reason }) => `From now on, IBRL will not warn about a client in the node pool ${pool} that ${reason}.`,
    ),
    "To get these warnings again, rerun the install once all clients in that pool can run a sidecar.",
  ];
}

function trustText({ parsed: { trustMode, allowNameReuse } }: Plan): string | false {
  if (trustMode === "open") return false;
  if (trustMode === "allow-list") return "You must approve each new client's key with `hypercore trust allow NODE`.";
  return allowNameReuse
    ? "A new machine can reuse the node name of a removed machine without your approval. " +
        "So can anyone with write access to both that node and " +
        "IBRL's records in Consul. To approve such machines yourself, add --set allow-name-reuse=false."
    : "If a new machine reuses the node name of a removed machine, you must approve it with `hypercore trust allow NODE`. " +
        "To allow the names of the current clients to be reused without approval, " +
        "add --set allow-name-reuse=true. SECURITY.md describes the risks.";
}
