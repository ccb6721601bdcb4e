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
    ...obstacleLines(plan),
    plan.rebootsNeedInstall &&
      `With ACLs and Nomad before ${NOMAD_SINCE.evaluateJobPermission}, ` +
        "a client that returns after being down needs another `hypercore install`.",
    trustText(plan),
  ];
}

function joinText({ choices, newClientsJoin, newClientsNeedVolume }: Plan): string {
  const volume = `the empty host volume ${STATE_VOLUME}`;
  if (newClientsJoin)
    return `New clients join unattended${newClientsNeedVolume ? ` if their machine image has ${volume}` : ""}.`;
  const steps = [
    ...(choices.downloads.length === 0 ? ["add --url"] : []),
    ...(newClientsNeedVolume ? [`put ${volume} into your machine image`] : []),
  ];
  return `A new client needs another \`hypercore install\`, unless you ${listText(steps)}. See docs/how-to/use-an-autoscaler.md.`;
}

function createVolumesText({ newClientsNeedVolume, clients, nomadVersion }: Plan): string | false {
  if (!newClientsNeedVolume || clients.capable.every(({ volumes }) => volumes.get(STATE_VOLUME) === "static"))
    return false;
  const risk = nomadHas("safeVolumeCreation", nomadVersion)
    ? ""
    : `, but before Nomad ${NOMAD_SINCE.safeVolumeCreation} its permission can give root on every client (CVE-2026-7474)`;
  return `--create-volumes makes that volume unnecessary${risk}.`;
}

function prerequisitesText({ choices, listeners, survey }: Plan): string {
  const { probe } = listeners.ports;
  const needs = [
    "the driver exec",
    `a Consul agent in ${survey.datacenter}`,
    ...(choices.downloads.length > 0 ? ["access to the URL"] : []),
    ...(probe === undefined ? [] : [`UDP port ${probe} open to the other clients`]),
  ];
  return `Each client needs ${listText(needs)}.`;
}

function obstacleLines({ knownObstacles }: Plan): string[] {
  if (knownObstacles.length === 0) return [];
  return [
    ...knownObstacles.map(
      ({ pool, reason }) => `From now on, IBRL does not report a client in the node pool ${pool} that ${reason}.`,
    ),
    "To have such clients reported again, repeat the install when their pool has only working clients.",
  ];
}

function trustText({ parsed: { trustMode, allowNameReuse } }: Plan): string | false {
  if (trustMode === "open") return false;
  if (trustMode === "allow-list") return "The key of each new client needs `hypercore trust allow`.";
  return allowNameReuse
    ? "A new machine can take a departed machine's name without your approval. Anyone who can write both that node and " +
        "IBRL's records in Consul can therefore take a name too. To approve such machines yourself, add --set allow-name-reuse=false."
    : "A new machine with a departed machine's name needs `hypercore trust allow`. " +
        "To let today's clients pass on their names, add --set allow-name-reuse=true. SECURITY.md describes the risks.";
}
