/** Words the plan of `hypercore install`. It shows no file's content and no token. */
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { listText } from "../../../beacon/text/figure-text.js";
import { CONTROLLER_JOB, SIDECAR_JOB, type TokenRole } from "../../install/names.js";
import type { Plan } from "../../install/plan/plan.js";
import { itemsOf, nameOf, secretPath } from "../../install/plan/settings.js";
import { pluralize } from "../../terminal/format-values.js";
import { byReason } from "./names.js";
import { sectionsText } from "./sections.js";

export interface PlanDetails {
  /** Says for each job whether submitting it would change anything. */
  differs: Readonly<Record<TokenRole, boolean>>;
  /** The sidecars that run now have another program. */
  isNewProgram: boolean;
  /** The command will create an operator key in this file. */
  newKeyFile: string | undefined;
}

export function planText(plan: Plan, details: PlanDetails, columns: number): string {
  return sectionsText(planSections(plan, details), columns);
}

function planSections(plan: Plan, details: PlanDetails) {
  const leftOut = plan.clients.leftOut.map(({ client, reason }) => ({ name: client.name, reason }));
  return {
    Cluster: [clusterLine(plan)],
    Jobs: jobLines(plan, details),
    "Left out": byReason(leftOut).map(([reason, names]) => `${names}: ${reason}`),
    Program: programLines(plan, details),
    Settings: settingLines(plan, details),
    Rights: rightLines(plan),
    Risks: [...tokenRisks(plan), ...otherRisks(plan)],
  };
}

function clusterLine({ survey, nomadVersion }: Plan): string {
  const acls = (hasAcls: boolean) => (hasAcls ? "with ACLs" : "without ACLs");
  return (
    `Consul ${survey.consulVersion} ${acls(survey.consulHasAcls)}, datacenter ${survey.datacenter}. ` +
    `Nomad ${nomadVersion} ${acls(survey.nomadHasAcls)}, namespace ${survey.namespace}.`
  );
}

function jobLines({ survey, takeover, clients, listeners, controllers, volumeTask }: Plan, { differs }: PlanDetails) {
  const change = (exists: boolean, isChanged: boolean) => (exists ? (isChanged ? "updated" : "unchanged") : "new");
  const distinct = (values: readonly string[]) => listText([...new Set(values)].sort());
  const served = new Set(survey.allocations.filter(({ hasEnded }) => !hasEnded).map(({ clientId }) => clientId));
  const added = clients.wanted.filter(({ id }) => !served.has(id)).length;
  const ports = Object.entries(listeners.ports).map(([name, port]) =>
    name === "probe" ? `${port} (probes)` : `${port}`,
  );
  const tasks = [
    controllers > 0 && `${pluralize(controllers, "controller")} with 384 MB each`,
    volumeTask !== "none" && `a task with 128 MB for rebooted ${volumeTask === "creates" ? "and new " : ""}clients`,
  ].filter((text) => text !== false);
  return [
    `${SIDECAR_JOB} (${takeover ? "taken over with its settings and keys" : change(survey.ownsSidecarJob, differs.sidecar)}): ` +
      `a sidecar with 192 MB on ${pluralize(clients.wanted.length, "client")}` +
      (survey.sidecarJob !== undefined && added > 0 ? ` (${added} without one so far)` : "") +
      ` in ${distinct(clients.wanted.map(({ datacenter }) => datacenter))}, ` +
      `node pool ${distinct(clients.wanted.map(({ pool }) => pool))}. Ports ${listText(ports)}.`,
    tasks.length > 0 &&
      `${CONTROLLER_JOB} (${change(survey.ownsControllerJob, differs.controller)}): ${listText(tasks)}.`,
    controllers === 0 &&
      survey.record?.choices?.hasPlacement === true &&
      "The controllers stop, and all ranks are removed.",
  ];
}

function programLines(
  { choices: { downloads }, newClientsJoin, rebootsNeedInstall }: Plan,
  { isNewProgram }: PlanDetails,
) {
  const source =
    downloads.length === 0
      ? "This version is uploaded to each client that lacks it."
      : `Each new allocation downloads ${listText(downloads.map(({ url }) => url))}, so that address must last.`;
  const cure = downloads.length === 0 ? "--url" : "--create-volumes";
  return [
    isNewProgram && "It differs from the one that runs, so the sidecars restart one after the other.",
    `${source} ${newClientsJoin ? "New clients join unattended." : `A new client needs another \`hypercore install\`, unless you use ${cure}.`}`,
    rebootsNeedInstall && "With ACLs and Nomad before 1.11.3, so does a client that Nomad has marked as down.",
  ];
}

function settingLines({ survey, choices, takeover, tasks, parsed, clients }: Plan, { newKeyFile }: PlanDetails) {
  const { settings, hasPlacement } = choices;
  const before = (takeover?.choices ?? survey.record?.choices)?.settings ?? settings;
  const files = new Set([...itemsOf(settings), ...itemsOf(before)].map(secretPath));
  const shown = (variable: string, value: string) =>
    files.has(value) ? "(a file)" : variable === "IBRL_OPERATOR_KEYS" ? value.replace(/(\w{8})\w{56}/g, "$1…") : value;
  const used = Object.entries(settings).filter(([variable]) => hasPlacement || variable in tasks.sidecar.settings);
  const changes = [...new Set([...Object.keys(before), ...Object.keys(settings)])]
    .filter((variable) => before[variable] !== settings[variable])
    .map(
      (variable) =>
        `${nameOf(variable)} was ${before[variable] === undefined ? "not set" : shown(variable, before[variable])}`,
    );
  const zones = new Map(survey.consulNodes.map(({ node, nodeMeta }) => [node, nodeMeta?.["zone"]]));
  const hasZones = clients.wanted.some(({ zone, consulNode = "" }) => (zone ?? zones.get(consulNode)) !== undefined);
  const needsZones =
    /(same|other)-zone/.test(parsed.beaconPriceTo + parsed.beaconPriceFrom) && !("IBRL_FALLBACK_ZONE" in settings);
  return [
    used
      .map(([variable, value]) => `${nameOf(variable)}=${shown(variable, value)}`)
      .sort()
      .join(" "),
    changes.length > 0 && `Changed: ${changes.join(", ")}.`,
    newKeyFile !== undefined && `A new operator key, with which you accept a rebuilt node, stays in ${newKeyFile}.`,
    needsZones &&
      !hasZones &&
      "Zones have prices, but no client has a zone. If your Nomad datacenters are zones, add --zone-from-datacenter.",
  ];
}

function rightLines({ survey, choices, parsed, controllers, volumeTask, unservedNamespaces }: Plan) {
  if (!survey.consulHasAcls && !survey.nomadHasAcls) return ["Without ACLs, every task has all rights."];
  const namespaces = listText([...new Set([survey.namespace, ...choices.followNamespaces])]);
  return [
    "Sidecars: write IBRL's service and records in Consul, and read all nodes and jobs." +
      (parsed.nomadMetadata ? " With nomad-metadata, each can also drain any client." : ""),
    controllers > 0 &&
      "Controllers: write ranks and IBRL's lock, and read all services. Nomad has no narrower rights, so they can " +
        `also drain any client, and run or stop any job in the namespace ${namespaces}.`,
    unservedNamespaces.length > 0 &&
      `Jobs in ${listText(unservedNamespaces)} ask to be moved, and stay unless you add --follow-namespace.`,
    volumeTask !== "none" &&
      `The task for rebooted clients: read and evaluate the jobs in the namespace ${survey.namespace}${volumeTask === "creates" ? ", and create volumes" : ""}.`,
  ];
}

function tokenRisks({ survey, tasks, controllers, volumeTask, nomadVersion }: Plan) {
  const { consulHasAcls, nomadHasAcls, namespace } = survey;
  const hasSecrets = consulHasAcls || tasks.sidecar.files.size > 0;
  const rights = nomadHas("privateWorkloadIdentities", nomadVersion)
    ? "submit-job or alloc-exec"
    : "read-job, which each sidecar has,";
  return [
    consulHasAcls && "All nodes share one Consul token, so each can erase or replace the others' records and pins.",
    nomadHasAcls &&
      controllers > 0 &&
      `Root on a controller's client, which Nomad chooses, and anyone with ${rights} in the namespace ${namespace} can obtain ` +
        "the controllers' tokens. --no-placement installs without them.",
    !nomadHasAcls && hasSecrets && "Nomad has no ACLs, so anyone who reaches its API can read the tokens and files.",
    nomadHasAcls &&
      volumeTask === "creates" &&
      !nomadHas("safeVolumeCreation", nomadVersion) &&
      "Before Nomad 2.0.1, the right to create volumes can give root on every client (CVE-2026-7474).",
  ];
}

function otherRisks({ survey, choices, parsed, nomadVersion, controllers }: Plan) {
  return [
    choices.state === "sticky" &&
      "No client has a volume for its key. A drain can lose the key, and `nomad alloc fs` can read it. " +
        "For production, first give each client the host volume hypercore-ibrl-state.",
    !nomadHas("systemDeployments", nomadVersion) &&
      survey.sidecarJob !== undefined &&
      "Before Nomad 1.11, a bad update reaches every client.",
    parsed.beaconEvents && "Events multiply Consul's gossip, and no uninstall can remove them.",
    parsed.countTraffic &&
      "The meter needs the capability net_admin, which each client must allow for the driver exec.",
    controllers > 0 &&
      parsed.placement.eligibility === "on" &&
      "The controllers make clients with a bad network ineligible.",
    controllers > 0 && survey.otherPlacers.length > 0 && "Your other placers must keep the same --nomad-policies.",
  ];
}
