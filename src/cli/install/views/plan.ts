/** Words the plan of `hypercore install`. It shows no file's content and no token. */
import { NOMAD_SINCE, nomadHas } from "../../../agents/nomad/admin/versions.js";
import { listText } from "../../../base/text/figure-text.js";
import { storedCertificates } from "../../../features/watchdog/stored-certificates.js";
import { installedRelease, runsUploadOf } from "../plan/installed.js";
import { CONTROLLER_JOB, SIDECAR_JOB, type TokenRole } from "../names.js";
import { NODE_JS } from "../node-js.js";
import { clientsWithoutDeployments } from "../plan/clients.js";
import { otherJobs } from "../plan/other-jobs.js";
import type { Plan } from "../plan/plan.js";
import { portConflicts } from "../plan/ports.js";
import { FILE_ITEMS, nameOf } from "../plan/settings.js";
import { pluralize } from "../../terminal/format-values.js";
import { execAdvice, loopbackRisks } from "../plan/agent-advice.js";
import { changeLines, settingText } from "./changes.js";
import { diskLines, memoryLines, timeLines } from "./costs.js";
import { byReason, someNames } from "../plan/some-names.js";
import { newClientLines } from "./new-clients.js";
import { wayBackText } from "./outcome.js";
import { sectionsText } from "./sections.js";

export interface PlanDetails {
  /** Says for each job whether submitting it would change anything. */
  differs: Readonly<Record<TokenRole, boolean>>;
  /** The sidecars that run now have another program. */
  isNewProgram: boolean;
  /** The command must download Node.js for these architectures. Only then can it compare the programs. */
  nodeJsDownloads: readonly string[];
  /** The command will create an operator key in this file. */
  newKeyFile: string | undefined;
  nowMs: number;
}

export function planText(plan: Plan, details: PlanDetails, columns: number): string {
  return sectionsText(planSections(plan, details), columns);
}

function planSections(plan: Plan, details: PlanDetails) {
  const leftOut = plan.clients.leftOut.map(({ client, reason }) => ({ name: client.name, reason }));
  return {
    Cluster: [clusterLine(plan)],
    Release: [releaseLine(plan)],
    Jobs: jobLines(plan, details),
    "Left out": [...byReason(leftOut).map(([reason, names]) => `${names}: ${reason}`), ...execAdvice(plan)],
    Program: programLines(plan, details),
    Joining: newClientLines(plan),
    Memory: memoryLines(plan),
    Disk: diskLines(plan),
    Time: timeLines(plan, workOf(plan, details)),
    Settings: [...settingLines(plan, details), ...zoneLines(plan)],
    TLS: certificateLines(plan, details),
    Changes: changeLines(plan),
    Access: accessLines(plan),
    Risks: [
      ...loopbackRisks(plan),
      ...tokenRisks(plan),
      ...portRisks(plan),
      ...interfaceRisks(plan),
      ...systemJobRisks(plan),
      ...updateRisks(plan),
      ...otherRisks(plan),
    ],
  };
}

function clusterLine({ survey, nomadVersion }: Plan): string {
  const acls = (hasAcls: boolean) => (hasAcls ? "with ACLs" : "without ACLs");
  return (
    `Consul ${survey.consulVersion} ${acls(survey.consulHasAcls)}, datacenter ${survey.datacenter}. ` +
    `Nomad ${nomadVersion} ${acls(survey.nomadHasAcls)}, namespace ${survey.namespace}.`
  );
}

function releaseLine({ survey, release }: Plan): string {
  const installed = installedRelease(survey) ?? release;
  return installed === release ? release : `${installed} to ${release}`;
}

function countWithoutSidecar({ survey, clients }: Plan): number {
  const served = new Set(survey.allocations.filter(({ hasEnded }) => !hasEnded).map(({ clientId }) => clientId));
  return clients.wanted.filter(({ id }) => !served.has(id)).length;
}

function workOf(plan: Plan, { differs, isNewProgram, nodeJsDownloads }: PlanDetails) {
  const added = countWithoutSidecar(plan);
  const running = plan.clients.wanted.length - added;
  const mayBeNewProgram = isNewProgram || nodeJsDownloads.length > 0;
  return {
    uploads: plan.choices.downloads.length > 0 ? 0 : added + (mayBeNewProgram ? running : 0),
    restarts: differs.sidecar || mayBeNewProgram ? running : 0,
  };
}

function jobLines(plan: Plan, details: PlanDetails) {
  const { survey, clients, listeners, controllers, volumeTask, maxParallel } = plan;
  const { differs, nodeJsDownloads } = details;
  const unchanged = nodeJsDownloads.length === 0 ? "unchanged" : "updated if the program differs";
  const change = (exists: boolean, isChanged: boolean) => (exists ? (isChanged ? "updated" : unchanged) : "new");
  const distinct = (values: readonly string[]) => listText([...new Set(values)].sort());
  const added = countWithoutSidecar(plan);
  const ports = Object.entries(listeners.ports).map(([name, port]) =>
    name === "probe" ? `${port} (probes)` : `${port}`,
  );
  const tasks = [
    controllers > 0 && `${pluralize(controllers, "controller")} with 384 MB of memory each`,
    volumeTask !== "none" &&
      `a helper task with 128 MB that starts the sidecar on rebooted ${volumeTask === "creates" ? "and new " : ""}clients`,
  ].filter((text) => text !== false);
  return [
    `${SIDECAR_JOB} (${change(survey.ownsSidecarJob, differs.sidecar)}): ` +
      `a sidecar with ${plan.choices.sidecarMemoryMb} MB of memory on ${pluralize(clients.wanted.length, "client")}` +
      (survey.sidecarJob !== undefined && added > 0 ? ` (${added} without one so far)` : "") +
      ` in ${distinct(clients.wanted.map(({ datacenter }) => datacenter))}, ` +
      `node pool ${distinct(clients.wanted.map(({ pool }) => pool))}. Ports ${listText(ports)}.`,
    tasks.length > 0 &&
      `${CONTROLLER_JOB} (${change(survey.ownsControllerJob, differs.controller)}): ${listText(tasks)}.`,
    workOf(plan, details).restarts > 0 && `An update restarts ${pluralize(maxParallel, "sidecar")} at a time.`,
    controllers === 0 &&
      survey.record?.choices?.hasPlacement === true &&
      "The controllers stop, and all ranks are removed.",
  ];
}

function programLines(
  { survey, release, choices: { downloads } }: Plan,
  { isNewProgram, nodeJsDownloads }: PlanDetails,
) {
  const source =
    downloads.length === 0
      ? "This version will be uploaded to each client that does not have it yet."
      : `Each new allocation downloads ${listText(downloads.map(({ url }) => url))}, so that address must stay available.`;
  return [
    isNewProgram && "This build differs from the one that is currently running.",
    nodeJsDownloads.length > 0 &&
      `The command will download Node.js ${NODE_JS.version} for ${listText(nodeJsDownloads)} ` +
        "from the npm registry, and verify its checksum. " +
        (runsUploadOf(survey, release)
          ? "If the download fails, the install continues only if this machine's " +
            "Node.js is identical to the one that the clients already run."
          : "If the download fails, the clients get this machine's Node.js, provided that they can run it."),
    source,
    downloads.some(({ url }) => /^s3:\/\/[^./:]+\//i.test(url)) &&
      "Nomad treats the name after s3:// as a host name. " +
        "If it is a bucket name, use s3::https://BUCKET.s3.REGION.amazonaws.com/FILE.",
  ];
}

function settingLines({ choices, tasks }: Plan, { newKeyFile }: PlanDetails) {
  const { settings, hasPlacement } = choices;
  const used = Object.entries(settings).filter(([variable]) => hasPlacement || variable in tasks.sidecar.settings);
  return [
    used
      .map(([variable, value]) => `${nameOf(variable)}=${settingText(variable, value)}`)
      .sort()
      .join(" "),
    newKeyFile !== undefined &&
      `A new operator key is saved in ${newKeyFile}. You need that key to approve a client's new key.`,
  ];
}

function zoneLines({ survey, choices, parsed, clients }: Plan): string[] {
  const zones = new Map(survey.consulNodes.map(({ node, nodeMeta }) => [node, nodeMeta?.["zone"]]));
  const hasZones = clients.wanted.some(({ zone, consulNode = "" }) => (zone ?? zones.get(consulNode)) !== undefined);
  if (hasZones || "IBRL_FALLBACK_ZONE" in choices.settings) return [];
  const hasPrices = /(same|other)-zone/.test(parsed.beaconPriceTo + parsed.beaconPriceFrom);
  const datacenters = [...new Set(clients.wanted.map(({ datacenter }) => datacenter))].sort();
  if (datacenters.length > 1)
    return [
      `No client has a zone. If the Nomad datacenters ${someNames(datacenters)} are separate locations, ` +
        "add --zone-from-datacenter. Otherwise, IBRL cannot report an outage as " +
        `the loss of a zone${hasPrices ? ", and zone prices do not apply" : ""}.`,
    ];
  return hasPrices
    ? [
        "Zone prices are set, but no client has a zone. If your Nomad datacenters are zones, add --zone-from-datacenter.",
      ]
    : [];
}

function certificateLines({ tasks }: Plan, { nowMs }: PlanDetails): string[] {
  const certificates = storedCertificates((variable) => tasks.sidecar.files.get(FILE_ITEMS[variable] ?? ""));
  return certificates.map(({ name, flags, expiresAtMs, warnsAtMs }) => {
    const time = new Date(expiresAtMs).toISOString().slice(0, 16).replace("T", " at ");
    const advice = nowMs < warnsAtMs ? "" : ` Replace it with ${flags}.`;
    return `The ${name} ${nowMs < expiresAtMs ? "expires" : "expired"} on ${time} UTC.${advice}`;
  });
}

function accessLines({ survey, choices, parsed, controllers, volumeTask, unservedNamespaces }: Plan) {
  if (!survey.consulHasAcls && !survey.nomadHasAcls) return ["Without ACLs, every task has all permissions."];
  const namespaces = [...new Set([survey.namespace, ...choices.followNamespaces])];
  return [
    "Sidecars: write IBRL's service and records in Consul, and read all nodes and jobs." +
      (parsed.nomadMetadata ? " With the setting nomad-metadata, each sidecar can also drain any client." : ""),
    controllers > 0 &&
      "Controllers: elect a leader, rank the clients for Nomad's scheduler, and read all services. " +
        "Nomad has no narrower permissions, so they can also drain any client, and run or stop any job " +
        `in the ${namespaces.length === 1 ? "namespace" : "namespaces"} ${listText(namespaces)}.`,
    unservedNamespaces.length > 0 &&
      `Jobs in ${listText(unservedNamespaces)} have opted in to automatic moves, ` +
        "but IBRL will not move them unless you add --follow-namespace.",
    volumeTask !== "none" &&
      `The helper task: read and evaluate the jobs in the namespace ${survey.namespace}` +
        (volumeTask === "creates" ? ", and create volumes." : "."),
  ];
}

function tokenRisks({ survey, tasks, controllers, volumeTask, nomadVersion }: Plan) {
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
    !nomadHasAcls && hasSecrets && "Nomad has no ACLs, so anyone who can reach its API can read the tokens and files.",
    nomadHasAcls &&
      volumeTask === "creates" &&
      !nomadHas("safeVolumeCreation", nomadVersion) &&
      `Before Nomad ${NOMAD_SINCE.safeVolumeCreation}, ` +
        "the permission to create volumes can be used to gain root on every client (CVE-2026-7474).",
  ];
}

function portRisks(plan: Plan): string[] {
  const { grpc, http } = plan.listeners.ports;
  return [
    ...portConflicts(plan).map(({ text }) => text),
    `Any future job that uses the static port ${grpc} or ${http} will conflict with the sidecars. ` +
      "To change the sidecars' ports, use --grpc-port and --http-port.",
  ];
}

function interfaceRisks({ survey, clients }: Plan): string[] {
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

/** A client without a sidecar gets a rank too. */
function systemJobRisks(plan: Plan): string[] {
  const { survey, controllers, parsed } = plan;
  const writesMetadata = controllers > 0 || parsed.nomadMetadata;
  const hasDeployments = survey.serverVersions.some((version) => nomadHas("systemDeployments", version));
  const jobs = otherJobs(plan, survey.clients, ({ needsAutoRevert }) => needsAutoRevert);
  if (!writesMetadata || !hasDeployments || jobs.length === 0) return [];
  return [
    `Set auto_revert = true in the update block of the system ${jobs.length === 1 ? "job" : "jobs"} ${listText(jobs)}. ` +
      "IBRL writes to the clients' metadata, and each write makes Nomad roll out a failed update to more clients.",
  ];
}

function updateRisks(plan: Plan): string[] {
  const { survey, choices } = plan;
  if (survey.sidecarJob === undefined || plan.stopsBadUpdates) return [];
  const advice = `Keep this command running: it reverts the update if all new sidecars fail. ${wayBackText(plan)}`;
  if (survey.hasFailedDeployment)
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

function otherRisks({ survey, choices, parsed, controllers }: Plan) {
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
      "Your other sidecars with --enable-placement must use the same --nomad-policies.",
  ];
}
