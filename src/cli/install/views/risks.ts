/** Words the risks in the plan of `hypercore install`. */
import { NOMAD_SINCE, nomadHas } from "../../../agents/nomad/admin/versions.js";
import { someNames } from "../../../base/text/figure-text.js";
import { SIDECAR_JOB } from "../names.js";
import { clientsWithoutDeployments, isBlockedByFailedDeployment } from "../plan/clients.js";
import type { Plan } from "../plan/plan.js";
import { wayBackText } from "./outcome.js";

export function tokenRisks({ survey, tasks, controllers, volumeTask, nomadVersion, selection }: Plan) {
  const { consulHasAcls, nomadHasAcls, namespace } = survey;
  const hasSecrets = consulHasAcls || tasks.sidecar.files.size > 0;
  const rights = nomadHas("privateWorkloadIdentities", nomadVersion)
    ? "submit-job or alloc-exec"
    : "read-job, which each sidecar has,";
  return [
    consulHasAcls &&
      "All nodes share one Consul token, so each node can erase or replace the measurements and public keys of the others.",
    nomadHasAcls &&
      controllers > 0 &&
      "The controllers' tokens are exposed to root on any client where Nomad places a controller, " +
        `and to anyone with ${rights} in the namespace ${namespace}. ` +
        "To install without controllers, add --no-placement.",
    consulHasAcls &&
      selection.include.length > 0 &&
      "With --rebalance, the controllers' Consul token can impersonate or redirect any service that it may write, " +
        "also in a service mesh. Consul has no narrower permission.",
    !nomadHasAcls && hasSecrets && "Nomad has no ACLs, so anyone who can reach its API can read the tokens and files.",
    nomadHasAcls &&
      volumeTask === "creates" &&
      !nomadHas("safeVolumeCreation", nomadVersion) &&
      `Before Nomad ${NOMAD_SINCE.safeVolumeCreation}, ` +
        "the permission to create volumes can be used to gain root on every client (CVE-2026-7474).",
  ];
}

export function portRisks(plan: Plan): string[] {
  const { grpc, http } = plan.listeners.ports;
  return [
    `Any future job that uses the static port ${grpc} or ${http} will conflict with the sidecars. ` +
      "To change the sidecars' ports, use --grpc-port and --http-port.",
  ];
}

export function interfaceRisks({ survey, clients }: Plan): string[] {
  const consulAddresses = new Map(survey.consulNodes.map(({ node, address }) => [node, address]));
  const affected = clients.wanted.flatMap(({ name, consulNode = "", jobAddresses }) => {
    const address = consulAddresses.get(consulNode);
    const differs = address !== undefined && jobAddresses.length > 0 && !jobAddresses.includes(address);
    return differs ? { name, example: `${jobAddresses[0]} instead of ${address}` } : [];
  });
  const [first] = affected;
  if (first === undefined) return [];
  return [
    `On ${someNames(affected.map(({ name }) => name))}, ` +
      `Nomad assigns jobs a different IP address than the one Consul uses, such as ${first.example}. ` +
      "IBRL measures only the interface that Consul uses. If jobs use a different interface, IBRL may move them to a " +
      "client where their interface is broken.",
  ];
}

export function updateRisks(plan: Plan): string[] {
  const { survey, choices } = plan;
  if (survey.sidecarJob === undefined || plan.stopsBadUpdates) return [];
  const advice = `Keep this command running: it reverts the update if all new sidecars fail. ${wayBackText(plan)}`;
  if (isBlockedByFailedDeployment(survey))
    return [
      `An earlier deployment of ${SIDECAR_JOB} has failed, so Nomad will not stop a bad update. ${advice}`,
      "To restore Nomad's own protection, run `nomad system gc` after an update has replaced all sidecars. " +
        "That command also deletes the finished allocations of your other jobs.",
    ];
  const since = NOMAD_SINCE.systemDeployments;
  const old = clientsWithoutDeployments(survey, choices).map(({ name }) => name);
  if (old.length === 0 || !survey.serverVersions.every((version) => nomadHas("systemDeployments", version)))
    return [`Before Nomad ${since}, a bad update reaches every client. ${advice}`];
  return [
    `Nomad will not stop a bad update, because it is older than ${since} on ${someNames(old)}. ${advice}`,
    "To restore Nomad's own protection, upgrade each such client or make it ineligible, even if it has no sidecar.",
  ];
}

export function otherRisks({ survey, choices, parsed, controllers }: Plan) {
  return [
    choices.state === "sticky" &&
      "The node keys are not stored on a host volume. " +
        "A key can be lost when its client is drained, and can be read with `nomad alloc fs`. " +
        "For production, first give each client the host volume hypercore-ibrl-state.",
    parsed.beaconEvents &&
      "--beacon-events greatly increases Consul's gossip traffic, " +
        "and that traffic continues even after you uninstall IBRL.",
    parsed.countTraffic &&
      "The traffic meter needs the net_admin capability, which each client must allow for the exec driver.",
    controllers > 0 &&
      parsed.placement.eligibility === "on" &&
      "The controllers will mark clients with a bad network as ineligible.",
    controllers > 0 &&
      survey.otherPlacers.length > 0 &&
      "Your other sidecars with --enable-placement must use the same --nomad-policies, --rebalance and --rebalance-except.",
  ];
}
