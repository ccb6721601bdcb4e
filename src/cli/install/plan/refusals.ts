/** Finds the reasons for which `hypercore install` changes nothing. Each is a sentence or two, with the fix. */
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { hasAllPoolsBug, NOMAD_SINCE, nomadHas } from "../../../agents/nomad/admin/versions.js";
import { parseEntry } from "../../../agents/nomad/steering/selection.js";
import { holdsOn, holdText } from "../../../agents/nomad/steering/stuck-job.js";
import { listText, someNames } from "../../../base/text/figure-text.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { isOlderRelease } from "../../../base/text/version.js";
import { parseLeaderLock } from "../../../features/placement/leader/leader-lock.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { isPattern, matchesPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import { parseRankStatuses } from "../../../features/steering/ranks/rank-status.js";
import { CommandError } from "../../command/command-error.js";
import { measurementKeysOf, rankKeysOf } from "./client-keys.js";
import { execAdvice } from "./agent-advice.js";
import { installedRelease, programOf, runsUploadOf } from "./installed.js";
import { CONTROLLER_JOB, INSTALL_ID_META, SIDECAR_JOB } from "../names.js";
import type { Upload } from "../program.js";
import { RECORD_VARIABLE } from "../record.js";
import type { Survey } from "../survey.js";
import type { InstallRequest } from "./choices.js";
import { type Plan, volumesOf } from "./plan.js";
import { portConflicts } from "./ports.js";
import { MAX_VARIABLE_BYTES } from "./secrets.js";
import { settingOfFile, variableOf } from "./settings.js";

/** Throws CommandError if there is a reason. */
export function refuseFor(reasons: readonly string[]): void {
  if (reasons.length > 0) throw new CommandError("refused", `Nothing was changed.\n${reasons.join("\n")}`);
}

export function refusalsOf(plan: Plan, request: InstallRequest): string[] {
  const { sidecarJob, ownsSidecarJob } = plan.survey;
  // The other reasons would distract from this one.
  if (sidecarJob !== undefined && !ownsSidecarJob) return [foreignJobRefusal(sidecarJob)];
  return [
    ...secondInstallRefusals(plan),
    ...releaseRefusals(plan, request),
    ...clusterRefusals(plan),
    ...clientRefusals(plan),
    ...portConflicts(plan).flatMap(({ text, existsAlready }) => (existsAlready ? [] : text)),
    ...memoryRefusals(plan),
    ...sizeRefusals(plan),
    ...placementRefusals(plan),
    ...selectionRefusals(plan),
    ...holdRefusals(plan),
  ];
}

/** A failed download must not restart every sidecar on another Node.js. */
export function programRefusals({ survey, release }: Plan, uploads: readonly Omit<Upload, "compressed">[]): string[] {
  const replacesProgram = uploads.some(
    ({ architecture, sha256, isFallback }) =>
      isFallback && (programOf(survey.sidecarJob, architecture) ?? sha256) !== sha256,
  );
  if (!replacesProgram || !runsUploadOf(survey, release)) return [];
  return [
    "Node.js could not be downloaded. Using this machine's Node.js instead would " +
      `change the build of release ${release} that the clients already run. ` +
      "Make sure that npm can reach its registry, " +
      "or run `hypercore` from the unpacked release tarball, which includes Node.js.",
  ];
}

function foreignJobRefusal({ meta }: SubmittedJob): string {
  if (meta.has(INSTALL_ID_META))
    return (
      `The job ${SIDECAR_JOB} belongs to an install that the Nomad variable ${RECORD_VARIABLE} does not record. ` +
      `Remove the job with \`nomad job stop -purge ${SIDECAR_JOB}\`, and run this command again with all your flags. ` +
      "The nodes' keys stay in their volumes."
    );
  return (
    `The job ${SIDECAR_JOB} was submitted from a job file, and this release cannot take it over. ` +
    "First run `hypercore install` of release 0.13, which takes over most such jobs, and then run this command again. " +
    "Or replace the job with the systemd service (docs/how-to/install.md)."
  );
}

function* secondInstallRefusals({ survey, clients }: Plan): Generator<string> {
  if (survey.record?.choices !== undefined) return;
  const [other] = survey.otherInstall;
  if (other !== undefined) {
    const nodes = someNames(survey.otherInstall.map(({ node }) => node));
    yield (
      `The Consul datacenter ${survey.datacenter} can have only one install, and another install runs on ${nodes}. ` +
      `To change or remove that install, set NOMAD_NAMESPACE to ${other.namespace}, and NOMAD_ADDR to the region of those clients.`
    );
    return;
  }
  const names = new Map(clients.capable.map(({ id, name }) => [id, name]));
  const kept = survey.foreignVolumes.filter(({ clientId }) => names.has(clientId));
  for (const namespace of new Set(kept.map((volume) => volume.namespace))) {
    const volumes = kept
      .filter((volume) => volume.namespace === namespace)
      .map(({ name, clientId }) => `${name} on ${names.get(clientId)}`);
    yield (
      `An earlier install left volumes in the namespace ${namespace}: ${someNames(volumes.sort())}. ` +
      `To reuse the nodes' keys, set NOMAD_NAMESPACE to ${namespace}. ` +
      "To delete the keys and all of IBRL's data, run `hypercore uninstall --purge` in that namespace."
    );
  }
}

function* releaseRefusals({ survey, release, choices }: Plan, { mayDowngrade }: InstallRequest): Generator<string> {
  const installed = installedRelease(survey);
  if (installed !== undefined && isOlderRelease(release, installed) && mayDowngrade !== true)
    yield (
      `The cluster runs release ${installed}, but this command is the older release ${release}. ` +
      "Update the command, or add --downgrade."
    );
  for (const download of choices.downloads)
    if (download.release !== release)
      yield (
        `${download.url} is not a tarball of this version: it contains release ${download.release}, ` +
        `but this command is release ${release}. Pass the matching tarball with --url, or add --upload.`
      );
}

/** Nomad stops a sidecar even if its larger successor does not fit, and then continues with the next client. */
function* memoryRefusals({ survey, clients, choices: { sidecarMemoryMb } }: Plan): Generator<string> {
  const full = clients.wanted.filter(({ id, memoryMb }) => {
    const uses = survey.portUses.filter(({ clientId }) => clientId === id);
    const growthMb = sidecarMemoryMb - (uses.find(({ jobId }) => jobId === SIDECAR_JOB)?.memoryMb ?? sidecarMemoryMb);
    return growthMb > 0 && uses.reduce((sum, use) => sum + use.memoryMb, growthMb) > memoryMb;
  });
  if (survey.ownsSidecarJob && full.length > 0)
    yield (
      `A sidecar with ${sidecarMemoryMb} MB does not fit on ${someNames(full.map(({ name }) => name))}. ` +
      "Free up memory there, or reduce --sidecar-memory."
    );
}

function* sizeRefusals({ tasks }: Plan): Generator<string> {
  const task = Object.values(tasks).find(({ sizeBytes }) => sizeBytes > MAX_VARIABLE_BYTES);
  if (task === undefined) return;
  const sizes = [...task.files].map(
    ([file, content]) => `${settingOfFile(file)} is ${Buffer.byteLength(content)} bytes`,
  );
  yield (
    `During the update, the old and new files of your settings need ${task.sizeBytes} bytes together, ` +
    `but a Nomad variable holds only ${MAX_VARIABLE_BYTES}. Of the new files, ${listText(sizes)}. ` +
    "Change one file per run, or use smaller files. For example, pass only Consul's own CA with " +
    "--client-consul-ca."
  );
}

function* clusterRefusals({ survey, choices, nomadVersion }: Plan): Generator<string> {
  if (!nomadHas("nodePools", nomadVersion))
    yield `The install requires Nomad ${NOMAD_SINCE.nodePools} or later, but this cluster runs ${nomadVersion}.`;
  const versions = [...survey.serverVersions, ...survey.clients.map(({ version }) => version)];
  if (choices.pool === "all" && versions.some(hasAllPoolsBug))
    yield "On Nomad 2.0.1, a job in all node pools blocks the updates of every job. Upgrade Nomad, or add --node-pool.";
  for (const namespace of [survey.namespace, ...choices.followNamespaces])
    if (!survey.namespaces.includes(namespace)) yield `The Nomad namespace ${namespace} does not exist.`;
  if (survey.controllerJob?.isStopped === false && !survey.ownsControllerJob)
    yield `The job ${CONTROLLER_JOB} belongs to another install. Stop it first.`;
  const isHttps = choices.settings["CONSUL_HTTP_ADDR"]?.startsWith("https:") === true;
  if (isHttps && survey.consulAgent.wantsClientCertificate && !("CONSUL_CLIENT_CERT" in choices.settings))
    yield (
      "Consul requires a client certificate. Provide one for the sidecars with --client-consul-cert and " +
      "--client-consul-key. If the clients' Consul agents do not require one, " +
      "pass their HTTP address with --client-consul-addr."
    );
  if (choices.mayCreateVolumes && choices.downloads.length === 0)
    yield "--create-volumes needs --url, because new clients must be able to download the program on their own.";
}

function* clientRefusals(plan: Plan): Generator<string> {
  const { wanted, leftOut } = plan.clients;
  if (wanted.length === 0) {
    const reasons = leftOut.map(({ client, reason }) => `${client.name} ${reason}`);
    yield `No Nomad client can run the sidecar${reasons.length === 0 ? "" : `: ${someNames(reasons)}`}.`;
    yield* execAdvice(plan);
  }
}

/** Ranks and measurements can wait for a held client. Its volumes cannot, nor keys that nothing would remove later. */
function holdRefusals({ survey, clients, choices, parsed, volumeTask, endsPlacement }: Plan): string[] {
  const served = new Set((volumeTask === "creates" ? clients.capable : clients.wanted).map(({ id }) => id));
  const endsRanks = endsPlacement && survey.otherPlacers.length === 0;
  const endsMeasurements = survey.ownsSidecarJob && !parsed.nomadMetadata;
  const changed = survey.clients.filter(
    (client) =>
      (served.has(client.id) && volumesOf(choices).some((name) => !client.volumes.has(name))) ||
      (served.has(client.id) && endsMeasurements && measurementKeysOf(client).length > 0) ||
      (endsRanks && rankKeysOf(client).length > 0),
  );
  const holds = holdsOn(
    changed.filter(({ isReady }) => isReady),
    survey.stuckJobs,
  );
  if (holds.length === 0) return [];
  return ["This install would have to change the volumes or the metadata of held clients.", holdText(holds)];
}

function* placementRefusals({ survey, choices, parsed, endsPlacement }: Plan): Generator<string> {
  if (endsPlacement) yield* spawnedWorkloadRefusal(survey);
  if (!choices.hasPlacement || survey.otherPlacers.length === 0) return;
  const ours = parsed.placement.rankedPolicies;
  const theirs = policiesOfOtherLeader(survey);
  if (theirs === undefined || isSameList(ours, theirs)) return;
  yield (
    `The sidecars on ${someNames(survey.otherPlacers)} run with --enable-placement, ` +
    `and rank clients by ${listText(theirs) || "no policy"}. ` +
    "Whichever sidecar or controller becomes the placement leader removes the ranks of all policies that are " +
    "not in its own --nomad-policies. Pass the same policies with --nomad-policies, " +
    "or add --no-placement."
  );
}

/** Checks only what this run adds, so that a namespace which was deleted since does not block an update. */
function* selectionRefusals({ survey, choices, parsed }: Plan): Generator<string> {
  const { include, except } = parsed.placement.selection;
  for (const [flag, entries] of Object.entries({ rebalance: include, "rebalance-except": except })) {
    const stored = survey.record?.choices?.settings[variableOf(flag)]?.split(",") ?? [];
    const added = entries.filter((entry) => !stored.includes(entry));
    if (added.length > 0 && !choices.hasPlacement) yield `--${flag} needs the controllers. Add --placement.`;
    for (const { namespace } of added.map(parseEntry))
      if (!namespace.includes("*") && !survey.namespaces.includes(namespace))
        yield `--${flag}: The Nomad namespace ${namespace} does not exist. To name a job, write NAMESPACE/JOB.`;
  }
}

/** Returns the names and patterns in the lock, unless a controller holds it. */
function policiesOfOtherLeader({ leaderLock }: Survey): string[] | undefined {
  if (leaderLock === undefined || parseLeaderLock(leaderLock)?.node === CONTROLLER_NODE) return undefined;
  return parseRankStatuses(leaderLock).map(({ policy }) => policy);
}

/** A lock also has the stored policies that its patterns match, so those are left out of both lists. */
function isSameList(...lists: [readonly string[], readonly string[]]): boolean {
  const shipped = shippedPolicies();
  const [ours, theirs] = lists.map((list) =>
    list.filter((name) => isPattern(name) || shipped.has(name) || !list.some((entry) => matchesPattern(entry, name))),
  );
  return ours?.toSorted().join() === theirs?.toSorted().join();
}

export function spawnedWorkloadRefusal({ spawnedWorkloads, otherPlacers }: Survey): string[] {
  if (spawnedWorkloads.length === 0 || otherPlacers.length > 0) return [];
  return [
    `Workloads from \`cluster spawn\` would no longer fail over: ${someNames(spawnedWorkloads)}. ` +
      "Stop them first with `nomad job stop JOB`.",
  ];
}
