/** Finds the reasons for which `hypercore install` changes nothing. Each is a sentence or two, with the cure. */
import { hasAllPoolsBug, NOMAD_SINCE, nomadHas } from "../../../agents/nomad/admin/versions.js";
import { listText } from "../../../beacon/text/figure-text.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { parseLeaderLock } from "../../../features/placement/leader/leader-lock.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { isPattern, matchesPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import { parseRankStatuses } from "../../../features/steering/ranks/rank-status.js";
import { someNames } from "../../views/install/names.js";
import { CONTROLLER_JOB, SIDECAR_JOB } from "../names.js";
import type { Survey } from "../survey.js";
import type { InstallRequest } from "./choices.js";
import { reasonIncapable } from "./clients.js";
import type { Plan } from "./plan.js";
import { variableOf } from "./settings.js";

export function refusalsOf(plan: Plan, request: InstallRequest): string[] {
  return [
    ...clusterRefusals(plan),
    ...clientRefusals(plan),
    ...placementRefusals(plan),
    ...[...takeoverRefusals(plan, request)].map((text) => `Cannot take over the job ${SIDECAR_JOB}. ${text}`),
  ];
}

function* clusterRefusals({ survey, choices, nomadVersion }: Plan): Generator<string> {
  if (!nomadHas("nodePools", nomadVersion))
    yield `The install needs Nomad ${NOMAD_SINCE.nodePools}, and this cluster has ${nomadVersion}.`;
  const versions = [...survey.serverVersions, ...survey.clients.map(({ version }) => version)];
  if (choices.pool === "all" && versions.some(hasAllPoolsBug))
    yield "On Nomad 2.0.1, a job in all node pools blocks the updates of every job. Upgrade Nomad, or add --node-pool.";
  for (const namespace of [survey.namespace, ...choices.followNamespaces])
    if (!survey.namespaces.includes(namespace)) yield `Nomad has no namespace ${namespace}.`;
  if (survey.controllerJob?.isStopped === false && !survey.ownsControllerJob)
    yield `The job ${CONTROLLER_JOB} belongs to another install. Stop it first.`;
  const isHttps = choices.settings["CONSUL_HTTP_ADDR"]?.startsWith("https:") === true;
  if (isHttps && survey.consulAgent.wantsClientCertificate && !("CONSUL_CLIENT_CERT" in choices.settings))
    yield (
      "Consul asks for a client certificate. Give one for the sidecars with --client-consul-cert and " +
      "--client-consul-key. If your clients' agents ask for none, give their plain address with --client-consul-addr."
    );
  if (choices.mayCreateVolumes && choices.downloads.length === 0)
    yield "--create-volumes needs --url, because a new client cannot get an uploaded program by itself.";
}

function* clientRefusals({ survey, clients: { wanted, leftOut }, listeners }: Plan): Generator<string> {
  if (wanted.length === 0) {
    const reasons = leftOut.map(({ client, reason }) => `${client.name} ${reason}`);
    yield `No Nomad client can run the sidecar${reasons.length === 0 ? "" : `: ${someNames(reasons)}`}.`;
  }
  const names = new Map(wanted.map(({ id, name }) => [id, name]));
  for (const [listener, port] of Object.entries(listeners.ports)) {
    const used = survey.portUses
      .filter(({ clientId, jobId, ports }) => names.has(clientId) && jobId !== SIDECAR_JOB && ports.includes(port))
      .map(({ clientId, jobId }) => `${names.get(clientId)} (job ${jobId})`);
    const reserved = wanted
      .filter(({ reservedPorts }) => reservedPorts.some(({ first, last }) => first <= port && port <= last))
      .map(({ name }) => `${name} (reserved)`);
    const flag = listener === "health" ? "--set health-bind-addr" : `--${listener}-port`;
    if (used.length + reserved.length > 0)
      yield `Port ${port} is taken on ${someNames([...used, ...reserved])}. Choose another with ${flag}.`;
  }
}

function* placementRefusals({ survey, choices, parsed }: Plan): Generator<string> {
  const hadPlacement = survey.record?.choices?.hasPlacement === true;
  if (hadPlacement && !choices.hasPlacement) yield* spawnedWorkloadRefusal(survey);
  if (!choices.hasPlacement || survey.otherPlacers.length === 0) return;
  const ours = parsed.placement.rankedPolicies;
  const theirs = policiesOfOtherLeader(survey);
  if (theirs === undefined || isSameList(ours, theirs)) return;
  yield (
    `The placers on ${someNames(survey.otherPlacers)} rank by ${listText(theirs) || "no policy"}, and each leader ` +
    "removes the ranks that it does not list. Give their list with --nomad-policies, or add --no-placement."
  );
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
    `Workloads from \`cluster spawn\` would lose their failover: ${someNames(spawnedWorkloads)}. ` +
      "First stop each with `nomad job stop`.",
  ];
}

function* takeoverRefusals(
  { survey, choices, takeover, unservedNamespaces }: Plan,
  request: InstallRequest,
): Generator<string> {
  if (takeover === undefined) return;
  const changed = new Set([...request.settings.keys()].map(variableOf));
  for (const { text, variable = "" } of takeover.obstacles) if (!changed.has(variable)) yield text;
  if (takeover.choices.hasPlacement) yield* spawnedWorkloadRefusal(survey);
  if (takeover.choices.hasPlacement && unservedNamespaces.length > 0 && request.followNamespaces === undefined)
    yield `Its placers may be moving jobs in ${listText(unservedNamespaces)}. Give --follow-namespace with each that may still follow.`;
  if (takeover.servedNewClients && request.downloads === undefined)
    yield "Its new clients join unattended. To keep that, give this version's tarball with --url. Otherwise add --upload.";
  const running = new Set(survey.allocations.filter(({ hasEnded }) => !hasEnded).map(({ clientId }) => clientId));
  for (const client of survey.clients.filter(({ id }) => running.has(id))) {
    const reason = reasonIncapable(client, survey.datacenter, choices);
    if (reason !== undefined) yield `${client.name} would lose its sidecar: it ${reason}.`;
  }
}
