/**
 * Words the plan of `hypercore install`. It shows no file's content and no token. The plan of an update leaves out the
 * lines that describe the existing install too, but repeats every warning about the cluster.
 */
import { listText, someNames } from "../../../base/text/figure-text.js";
import { storedCertificates } from "../../../features/watchdog/stored-certificates.js";
import { installedRelease, runsUploadOf } from "../plan/installed.js";
import { JOB_OF_ROLE, type TokenRole } from "../names.js";
import { NODE_JS } from "../node-js.js";
import { type Plan, planStoredInstall } from "../plan/plan.js";
import { portConflicts } from "../plan/ports.js";
import { FILE_ITEMS, nameOf } from "../plan/settings.js";
import { pluralize } from "../../terminal/format-values.js";
import { execAdvice, loopbackRisks } from "../plan/agent-advice.js";
import { changeLines, settingText } from "./changes.js";
import { diskLines, memoryLines, timeLines } from "./costs.js";
import { byReason } from "../plan/some-names.js";
import { newClientLines, obstacleLines } from "./new-clients.js";
import { rebalancingAccessLines, rebalancingLines, type RebalancingPreview } from "./rebalancing.js";
import { interfaceRisks, otherRisks, portRisks, tokenRisks, updateRisks } from "./risks.js";
import { sectionsText } from "./sections.js";
import { templateLines } from "./templates.js";

export interface PlanDetails {
  /** Says for each job whether submitting it would change anything. */
  differs: Readonly<Record<TokenRole, boolean>>;
  /** The sidecars that run now have another program. */
  isNewProgram: boolean;
  /** True if an ACL policy gets other rules, as a new release can require. */
  changesAccess: boolean;
  /** The command must download Node.js for these architectures. Only then can it compare the programs. */
  nodeJsDownloads: readonly string[];
  /** The command will create an operator key in this file. */
  newKeyFile: string | undefined;
  /** Absent without --rebalance and --rebalance-except. */
  rebalancing?: RebalancingPreview | undefined;
  nowMs: number;
}

type Line = string | false;
/** Returns the lines that the function gives for the plan, and not for the existing install. */
type NewLines = (linesOf: (plan: Plan) => Line[]) => Line[];

export function planText(plan: Plan, details: PlanDetails, columns: number): string {
  return sectionsText(planSections(plan, details), columns);
}

function planSections(plan: Plan, details: PlanDetails) {
  const leftOut = plan.clients.leftOut.map(({ client, reason }) => ({ name: client.name, reason }));
  const ifNew = newLinesOf(plan);
  return {
    Cluster: [clusterLine(plan)],
    Release: [releaseLine(plan)],
    Changes: changeLines(plan),
    Jobs: jobLines(plan, details, ifNew),
    "Left out": [...byReason(leftOut).map(([reason, names]) => `${names}: ${reason}`), ...execAdvice(plan)],
    Program: [
      ...buildLines(plan, details),
      ...(workOf(plan, details).uploads > 0 ? sourceLines(plan) : ifNew(sourceLines)),
    ],
    Joining: [...ifNew(newClientLines), ...obstacleLines(plan)],
    Memory: memoryLines(plan),
    Disk: ifNew(diskLines),
    Time: timeLines(plan, workOf(plan, details)),
    Settings: [...settingLines(plan, details), ...zoneLines(plan)],
    Rebalance: rebalancingLines(plan, details.rebalancing),
    Templates: templateLines(plan),
    TLS: certificateLines(plan, details),
    Access: [...(details.changesAccess ? accessLines(plan) : ifNew(accessLines)), ...unservedLines(plan)],
    Risks: [
      ...loopbackRisks(plan),
      ...(details.changesAccess ? tokenRisks(plan) : ifNew(tokenRisks)),
      ...portConflicts(plan).map(({ text }) => text),
      ...ifNew(portRisks),
      ...interfaceRisks(plan),
      ...updateRisks(plan),
      ...ifNew(otherRisks),
    ],
  };
}

function newLinesOf(plan: Plan): NewLines {
  const existing = plan.survey.ownsSidecarJob ? existingInstall(plan) : undefined;
  return (linesOf) => {
    const known = existing === undefined ? [] : linesOf(existing);
    return linesOf(plan).filter((line) => !known.includes(line));
  };
}

/** Returns undefined if this release refuses a stored setting, which the run's flags must have corrected. */
function existingInstall(plan: Plan): Plan | undefined {
  try {
    return planStoredInstall(plan.survey, plan);
  } catch {
    return undefined;
  }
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

function jobLines(plan: Plan, details: PlanDetails, ifNew: NewLines): Line[] {
  const { survey, controllers, volumeTask, maxParallel } = plan;
  const { differs, isNewProgram, nodeJsDownloads } = details;
  const update = differs.sidecar || isNewProgram ? "The update" : "If the program differs, the update";
  const unchanged = nodeJsDownloads.length === 0 ? "unchanged" : "updated if the program differs";
  const jobLine = (role: TokenRole, exists: boolean, contentOf: (plan: Plan) => string) => {
    const [content] = exists ? ifNew((one) => [contentOf(one)]) : [contentOf(plan)];
    const change = exists ? (differs[role] ? "updated" : unchanged) : "new";
    return `${JOB_OF_ROLE[role]} (${change})${content ? `: ${content}` : ""}.`;
  };
  const { restarts } = workOf(plan, details);
  const added = countWithoutSidecar(plan);
  return [
    jobLine("sidecar", survey.ownsSidecarJob, sidecarJobContent),
    (controllers > 0 || volumeTask !== "none") && jobLine("controller", survey.ownsControllerJob, controllerJobContent),
    survey.ownsSidecarJob && added > 0 && `The run starts a sidecar on ${pluralize(added, "client")} without one.`,
    restarts > 0 && `${update} restarts ${pluralize(restarts, "sidecar")}, ${maxParallel} at a time.`,
    plan.endsPlacement && "The controllers stop, and all ranks are removed.",
  ];
}

function sidecarJobContent({ choices, clients: { wanted }, listeners }: Plan): string {
  const distinct = (values: readonly string[]) => listText([...new Set(values)].sort());
  const ports = Object.entries(listeners.ports).map(([name, port]) =>
    name === "probe" ? `${port} (probes)` : `${port}`,
  );
  if (listeners.hasDynamicPort) ports.push("one dynamic port");
  return (
    `a sidecar with ${choices.sidecarMemoryMb} MB of memory on ${pluralize(wanted.length, "client")} ` +
    `in ${distinct(wanted.map(({ datacenter }) => datacenter))}, ` +
    `node pool ${distinct(wanted.map(({ pool }) => pool))}. Ports ${listText(ports)}`
  );
}

function controllerJobContent({ controllers, volumeTask }: Plan): string {
  const tasks = [
    controllers > 0 && `${pluralize(controllers, "controller")} with 384 MB of memory each`,
    volumeTask !== "none" &&
      `a helper task with 128 MB that starts the sidecar on rebooted ${volumeTask === "creates" ? "and new " : ""}clients`,
  ];
  return listText(tasks.filter((text) => text !== false));
}

function buildLines({ survey, release }: Plan, { isNewProgram, nodeJsDownloads }: PlanDetails): Line[] {
  return [
    isNewProgram &&
      installedRelease(survey) === release &&
      "This build differs from the one that is currently running.",
    nodeJsDownloads.length > 0 &&
      `The command will download Node.js ${NODE_JS.version} for ${listText(nodeJsDownloads)} ` +
        "from the npm registry, and verify its checksum. " +
        (runsUploadOf(survey, release)
          ? "If the download fails, the install continues only if this machine's " +
            "Node.js is identical to the one that the clients already run."
          : "If the download fails, the clients get this machine's Node.js, provided that they can run it."),
  ];
}

function sourceLines({ choices: { downloads } }: Plan): Line[] {
  return [
    downloads.length === 0
      ? "This version will be uploaded to each client that does not have it yet."
      : `Each new allocation downloads ${listText(downloads.map(({ url }) => url))}, so that address must stay available.`,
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

function accessLines(plan: Plan) {
  const { survey, choices, parsed, controllers, volumeTask } = plan;
  if (!survey.consulHasAcls && !survey.nomadHasAcls) return ["Without ACLs, every task has all permissions."];
  const namespaces = [...new Set([survey.namespace, ...choices.followNamespaces])];
  return [
    "Sidecars: write IBRL's service and records in Consul, and read all nodes and jobs." +
      (parsed.nomadMetadata ? " With the setting nomad-metadata, each sidecar can also drain any client." : ""),
    controllers > 0 &&
      "Controllers: elect a leader, rank the clients for Nomad's scheduler, and read all services. " +
        "Nomad has no narrower permissions, so they can also drain any client, and run or stop any job " +
        `in the ${namespaces.length === 1 ? "namespace" : "namespaces"} ${listText(namespaces)}.`,
    ...rebalancingAccessLines(plan),
    volumeTask !== "none" &&
      `The helper task: read and evaluate the jobs in the namespace ${survey.namespace}` +
        (volumeTask === "creates" ? ", and create volumes." : "."),
  ];
}

function unservedLines({ unservedNamespaces }: Plan): Line[] {
  return [
    unservedNamespaces.length > 0 &&
      `Jobs in ${listText(unservedNamespaces)} have opted in to automatic moves, ` +
        "but IBRL will not move them unless you add --follow-namespace or --rebalance for their namespace.",
  ];
}
