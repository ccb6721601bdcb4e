/** What `hypercore dev` prints next to the node list. The commands in it can be pasted. */
import { isAtLeast } from "./binaries/program.js";
import { type Death, isDead, isWhole } from "./deaths.js";
import { DevError, reasonOf } from "./dev-error.js";
import { formatElapsed } from "./progress.js";
import type { LocalCluster, LocalNode } from "./local-cluster.js";
import type { ProcessExit } from "./agents/managed-process.js";

/**
 * Printed below the node list: what to try, and which variables to export if the cluster uses other ports. `program`:
 * how to call this program. `workloads`: if Nomad is there, or will be.
 */
export function guide(cluster: LocalCluster, program: string, workloads: boolean): string {
  const first = cluster.nodes[0] as LocalNode;
  const last = cluster.nodes.findLast(({ sidecar }) => sidecar !== null) ?? first;
  const port = first.ports.sidecarHttp;
  const page = `${first.address}:${port}`;
  const lines = [
    `Open this page:     http://${page}`,
    `From another computer, run \`ssh -L ${port}:${page} THIS-HOST\` there first, and open http://localhost:${port}`,
    "",
    `To see something happen on it, run one of these in another terminal:`,
    cluster.nodes.length > 1 && `  ${program} dev --slow ${last.name}     until Ctrl-C. Or --lossy`,
    cluster.nodes.length > 1 &&
      `  ${program} dev --fault large-packets ${last.name}     until Ctrl-C. Or some-paths, host-stalled`,
    `  ${program} dev --kill ${last.name}`,
    workloads &&
      "  Its workloads restart on another node. The answer to `spawn` says how soon: with --allow-overlap in about 8 s.",
    serversOf(cluster).length > 1 &&
      "  You can kill any one node, also the leader. This terminal then shows how to ask another node.",
    `  ${program} dev --start ${last.name}     starts it again`,
    "",
    "Also in another terminal:",
    ...exportLines(cluster),
    `  ${program} cluster metrics`,
    `  ${program} cluster top`,
    cluster.consulBinary.source === "path" && "  consul catalog nodes -service=ibrl-beacon",
    `  curl '${first.consul.httpUrl}/v1/catalog/service/ibrl-beacon'`,
    `  dig @${first.address} -p ${first.consul.dnsPort} ibrl-beacon.service.consul`,
    `Consul's web page:  ${consulPageUrl(cluster)}`,
    `Sidecar's metrics:  http://${page}/metrics`,
    `Logs and state:     ${cluster.folder}`,
    "",
    ...(workloads ? workLines(cluster, program) : []),
    "Ctrl-C stops the cluster and deletes all its data.",
  ];
  return lines.filter((line) => line !== false).join("\n");
}

/** The sidecars' service in Consul's web page. Its tab `instances` has no address of its own in Consul 1.7. */
export function consulPageUrl({ nodes, consulBinary }: LocalCluster): string {
  const tab = isAtLeast(consulBinary.version, "1.8") ? "/instances" : "";
  return `${(nodes[0] as LocalNode).consul.httpUrl}/ui/dc1/services/ibrl-beacon${tab}`;
}

export function startedLine(cluster: LocalCluster, elapsedMs: number): string {
  const nomad = cluster.nomadBinary === null ? "" : ` and Nomad ${cluster.nomadBinary.version}`;
  return `✓ ${cluster.nodes.length} nodes with Consul ${cluster.consulBinary.version}${nomad}, up in ${formatElapsed(elapsedMs)}`;
}

/** When Nomad has joined. One that was built from source has no web page. */
export async function nomadNotice(cluster: LocalCluster): Promise<string> {
  const nomad = cluster.nodes.find((node) => node.nomad !== null)?.nomad;
  const page = (await nomad?.hasWebPage()) === true ? ` Nomad's web page: ${nomad?.httpUrl}/ui/jobs` : "";
  return `✓ Nomad ${cluster.nomadBinary?.version} is ready: you can run workloads now.${page}`;
}

/** For --try-job. `file` has the variables for the user's shell. */
export function jobNotice({ name }: LocalNode, file: string): string {
  return [
    `${name} has no sidecar. To run it there as a Nomad job (docs/how-to/install-as-nomad-job.md), begin in another terminal with:`,
    `  . ${file}`,
  ].join("\n");
}

export function noNomadNotice(error: unknown): string {
  const why =
    error instanceof DevError && error.code === "binary-missing"
      ? "install Nomad (https://developer.hashicorp.com/nomad/install) and start again"
      : `Nomad has to start: ${reasonOf(error).split("\n")[0]}`;
  return `✗ This cluster has no Nomad. To run workloads, ${why}`;
}

/** What to know and to type after programs ended unexpectedly. */
export function deathNotice(cluster: LocalCluster, { node, ended }: Death): string {
  const lines = isDead(node)
    ? [`${node.name} is dead: all its programs have ended.`]
    : ended.map(({ service, exit }) => `${service.name} ended unexpectedly ${howEnded(exit)}. Log: ${service.logFile}`);
  const servers = serversOf(cluster);
  const left = servers.filter(({ consul, nomad }) => consul.running && nomad?.running !== false);
  if (node.consul.isServer && left.length * 2 <= servers.length) {
    return [
      ...lines,
      `Only ${left.length} of ${servers.length} servers are left. They cannot elect a leader. Start ${node.name} again with \`dev --start ${node.name}\`.`,
    ].join("\n");
  }
  const next = cluster.nodes.find(isWhole);
  // The printed commands ask the first node whose programs all run.
  if (next !== undefined && next.index > node.index) {
    lines.push(
      `The commands above ask ${node.name}. To ask ${next.name} instead, run this in the other terminal:`,
      ...exports(cluster, next.index),
    );
    if (next.address !== node.address)
      lines.push(`In the addresses above, replace ${node.address} with ${next.address}.`);
  }
  return lines.join("\n");
}

function howEnded({ code, signal }: ProcessExit): string {
  return signal === null ? `with exit code ${code}` : `by ${signal}`;
}

function serversOf(cluster: LocalCluster): LocalNode[] {
  return cluster.nodes.filter(({ consul }) => consul.isServer);
}

/** Changes need the token of the sidecar that is asked. */
function workLines(cluster: LocalCluster, program: string): string[] {
  const token =
    cluster.shift === 0 ? [`  export IBRL_API_TOKEN_FILE=${cluster.environment()["IBRL_API_TOKEN_FILE"] ?? ""}`] : [];
  return [
    `To run a workload${cluster.nomadBinary === null ? ", when Nomad is ready" : ""}:`,
    ...token,
    `  ${program} cluster spawn --image-ref 'raw_exec:///bin/sh?arg=-c&arg=while+date;+do+sleep+1;+done' --cpu 1 --mem 32`,
    `  ${program} cluster list; ${program} cluster logs -f ID`,
    "",
  ];
}

function exportLines(cluster: LocalCluster): string[] {
  if (cluster.shift === 0) return [];
  return [`  (this cluster uses other ports, because ${cluster.taken.join(", ")} is in use)`, ...exports(cluster, 0)];
}

function exports(cluster: LocalCluster, index: number): string[] {
  return Object.entries(cluster.environment(index)).map(([name, value]) => `  export ${name}=${value}`);
}
