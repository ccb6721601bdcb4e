/** The texts that `hypercore dev` prints around the node table. Every command in them can be pasted into a shell. */
import { join } from "node:path";
import { isVersionAtLeast } from "../base/text/version.js";
import { projectRoot } from "../runtime/project-root.js";
import { type UnexpectedExit, isFullyStopped, isFullyRunning } from "./exit-watcher.js";
import { reasonOf } from "./dev-error.js";
import { formatElapsed } from "./progress.js";
import { SIDECAR_JOB_FILE } from "./agents/job-node.js";
import { quoteForShell } from "../base/text/shell-word.js";
import { nomadCommandPath } from "./agents/nomad-command.js";
import type { LocalCluster, LocalNode } from "./local-cluster.js";
import type { ProcessExit } from "./agents/managed-process.js";

export type Layout = "plain" | "market" | "zones";

/**
 * Returns the lines below the node table. With three nodes and the default ports, the table and these lines fit on a
 * screen of 24 lines and 80 columns. `program` is the command that starts this program. `foreignVariables` are those
 * of the user's shell that are meant for another cluster.
 */
export function nextSteps(
  cluster: LocalCluster,
  program: string,
  layout: Layout,
  foreignVariables: readonly string[],
): string {
  const hasOtherPorts = cluster.shift !== 0;
  const hasForeignShell = foreignVariables.length > 0;
  return joinLines([
    "",
    `Web UI:          http://${webUiAddress(cluster)}`,
    layout === "market" && `Consul's UI:     ${consulPageUrl(cluster)}`,
    `Logs and state:  ${cluster.folder}`,
    "",
    hasOtherPorts && `This cluster uses other ports, because ${cluster.busyAddresses.join(", ")} is in use.`,
    hasForeignShell && "Your shell has variables for another cluster.",
    (hasOtherPorts || hasForeignShell) && "Run this in each new terminal first:",
    hasForeignShell && `  unset ${foreignVariables.join(" ")}`,
    ...(hasOtherPorts ? shellExportLines(cluster, 0) : []),
    ...FIRST_STEPS[layout](cluster, program),
    "List more commands to try:",
    `  cat ${moreCommandsFile(cluster)}`,
    layout === "plain" && "On a node of your own Consul cluster, begin with `hypercore doctor`.",
    "Ctrl-C stops the cluster and deletes all its data.",
  ]);
}

const FIRST_STEPS: Record<Layout, (cluster: LocalCluster, program: string) => (string | undefined)[]> = {
  plain: (cluster, program) => {
    const target = faultTarget(cluster);
    return [
      "In a second terminal, print the table again:",
      `  ${program} cluster metrics`,
      // The suggested fault is packet loss, because its detection needs no baseline. A delay added this early would be
      // learned as the link's usual latency.
      target && `Make ${target} lose packets. The web UI names it within a minute:`,
      target && `  ${program} dev --lossy ${target}`,
    ];
  },
  market: (_, program) => [
    "In a second terminal, print the table again:",
    `  ${program} cluster metrics`,
    "Find the cheapest node, and the best one near the example database on node-1:",
    `  ${program} policy rank cost-optimized`,
    `  ${program} policy rank near-db`,
    "To watch a job follow a database's failover, press Ctrl-C and run:",
    program === "bin/hypercore" ? "  npm start -- --zones" : `  ${program} dev --zones`,
  ],
  zones: (cluster, program) => [
    "In a second terminal, run a job beside the database:",
    `  ${nomadCommandPath(cluster.folder)} job run ${shellPath("nomad/near-database.nomad.hcl")}`,
    `Open http://${webUiAddress(cluster)}/#placement, and move the database to the other zone:`,
    `  ${program} dev --failover`,
    "The job follows within three minutes. To see that in the terminal:",
    `  ${program} cluster explain api`,
  ],
};

/** Returns the path of a shipped file, for a shell in the current directory. */
function shellPath(file: string): string {
  return process.cwd() === projectRoot() ? file : quoteForShell(join(projectRoot(), file));
}

/** The commands that do not fit on the screen go into a file, because they contain this cluster's ports and paths. */
export function moreCommandsFile(cluster: LocalCluster): string {
  return join(cluster.folder, "commands.txt");
}

/** Returns the content of `moreCommandsFile()`. `withNomad` is true if Nomad runs or is still starting. */
export function moreCommandsText(cluster: LocalCluster, program: string, withNomad: boolean): string {
  const first = cluster.nodes[0] as LocalNode;
  const port = first.ports.sidecarHttp;
  const target = faultTarget(cluster);
  const victim = target ?? first.name;
  const agents = `CONSUL_HTTP_ADDR=${first.consul.httpUrl} NOMAD_ADDR=${nomadUrl(first)}`;
  const keyring = join(first.consul.dataFolder, "serf/local.keyring");
  return joinLines([
    "Watch the network in the terminal, and list the faults of the last day:",
    `  ${program} cluster top`,
    `  ${program} cluster faults`,
    "",
    "Test the network without the sidecars, as you would on your own cluster:",
    `  ${agents} ${program} doctor --gossip-key-file ${keyring}`,
    "",
    ...(target === undefined ? [] : faultExampleLines(program, target)),
    `Kill ${victim}, and start it again:`,
    `  ${program} dev --kill ${victim}`,
    `  ${program} dev --start ${victim}`,
    serversOf(cluster).length > 1 && "You can kill any one node, even the leader.",
    withNomad && "Its workloads restart on another node. `cluster spawn` prints how soon.",
    "",
    ...(withNomad ? workloadExampleLines(cluster, program) : []),
    "Find the sidecars in Consul:",
    cluster.consulBinary.source === "path" && "  consul catalog nodes -service=ibrl-beacon",
    `  curl '${first.consul.httpUrl}/v1/catalog/service/ibrl-beacon'`,
    `  dig @${first.address} -p ${first.consul.dnsPort} ibrl-beacon.service.consul`,
    "",
    `Consul's web UI:     ${consulPageUrl(cluster)}`,
    `Prometheus metrics:  http://${webUiAddress(cluster)}/metrics`,
    "",
    `To open the web UI on another computer, run this there and open http://localhost:${port}`,
    `  ssh -L ${port}:${webUiAddress(cluster)} THIS-HOST`,
    "",
  ]);
}

/** Returns the URL of the sidecars' service in Consul's web UI. In Consul 1.7, the tab `instances` has no URL. */
export function consulPageUrl({ nodes, consulBinary }: LocalCluster): string {
  const tab = isVersionAtLeast(consulBinary.version, "1.8") ? "/instances" : "";
  return `${(nodes[0] as LocalNode).consul.httpUrl}/ui/dc1/services/ibrl-beacon${tab}`;
}

export function clusterStartedLine(cluster: LocalCluster, elapsedMs: number): string {
  const nomad = cluster.nomadBinary === null ? "" : ` and Nomad ${cluster.nomadBinary.version}`;
  const nodes = cluster.nodes.length === 1 ? "1 node" : `${cluster.nodes.length} nodes`;
  return `✓ ${nodes} with Consul ${cluster.consulBinary.version}${nomad}, up in ${formatElapsed(elapsedMs)}`;
}

/** Announces that Nomad is ready. A Nomad that was built from source has no web UI, so the URL is optional. */
export async function nomadNotice(cluster: LocalCluster): Promise<string> {
  const nomad = cluster.nodes.find((node) => node.nomad !== null)?.nomad;
  const webUi = (await nomad?.hasWebPage()) === true ? `. Nomad's web UI: ${nomad?.httpUrl}/ui/jobs` : "";
  return `✓ Nomad ${cluster.nomadBinary?.version} is ready${webUi}`;
}

/** Shows the `nomad job run` of the last node's sidecar, which --job has run already and --try-job leaves to the user. */
export function jobNotice({ folder, nodes }: LocalCluster, variableFile: string, isRunning: boolean): string {
  const { name } = nodes.at(-1) as LocalNode;
  const nomad = nomadCommandPath(folder);
  return joinLines([
    isRunning
      ? `✓ ${name}'s sidecar runs as a Nomad job. It was submitted like this:`
      : `${name} has no sidecar. To start one as a Nomad job, run in another terminal:`,
    `  ${nomad} job run -var-file=${variableFile} ${shellPath(SIDECAR_JOB_FILE)}`,
    "To see the job:",
    `  ${nomad} job status hypercore-ibrl`,
    "On a real cluster, use `hypercore install`, which submits the same job file.",
  ]);
}

export function noNomadNotice(error: unknown): string {
  return `✗ This cluster has no Nomad, so it cannot run workloads. ${reasonOf(error)}`;
}

/** Reports which processes of a node exited unexpectedly, and tells the user how to reach a node that still runs. */
export function unexpectedExitNotice(cluster: LocalCluster, { node, ended }: UnexpectedExit): string {
  const lines = isFullyStopped(node)
    ? [`${node.name} is dead: all its programs have ended.`]
    : ended.map(
        ({ service, exit }) => `${service.name} ended unexpectedly ${describeExit(exit)}. Log: ${service.logFile}`,
      );
  const servers = serversOf(cluster);
  const left = servers.filter(({ consul, nomad }) => consul.running && nomad?.running !== false);
  if (node.consul.isServer && left.length * 2 <= servers.length) {
    return [
      ...lines,
      `Only ${left.length} of ${servers.length} servers are left. ` +
        `They cannot elect a leader. Start ${node.name} again with \`dev --start ${node.name}\`.`,
    ].join("\n");
  }
  const next = cluster.nodes.find(isFullyRunning);
  // The printed commands must switch to the first node whose processes all still run.
  if (next !== undefined && next.index > node.index) {
    lines.push(
      `The commands above ask ${node.name}. To ask ${next.name} instead, run this in the other terminal:`,
      ...shellExportLines(cluster, next.index),
    );
    if (next.address !== node.address)
      lines.push(`In the addresses above, replace ${node.address} with ${next.address}.`);
  }
  return lines.join("\n");
}

function describeExit({ code, signal }: ProcessExit): string {
  return signal === null ? `with exit code ${code}` : `by ${signal}`;
}

function serversOf(cluster: LocalCluster): LocalNode[] {
  return cluster.nodes.filter(({ consul }) => consul.isServer);
}

function webUiAddress(cluster: LocalCluster): string {
  const { address, ports } = cluster.nodes[0] as LocalNode;
  return `${address}:${ports.sidecarHttp}`;
}

/** Returns the name of the last node with a sidecar, or undefined if there is no link that a fault could affect. */
function faultTarget(cluster: LocalCluster): string | undefined {
  const withSidecar = cluster.nodes.filter(({ sidecar }) => sidecar !== null);
  return withSidecar.length > 1 ? withSidecar.at(-1)?.name : undefined;
}

function faultExampleLines(program: string, node: string): string[] {
  return [
    `Give ${node} a fault until you press Ctrl-C:`,
    `  ${program} dev --fault large-packets ${node}`,
    `  ${program} dev --fault some-paths ${node}`,
    `  ${program} dev --fault host-stalled ${node}`,
    `  ${program} dev --slow ${node}`,
    "Wait a minute before --slow: the sidecars must first learn the usual latency.",
    "",
  ];
}

function workloadExampleLines(cluster: LocalCluster, program: string): string[] {
  return [
    "Place your own Nomad job by a policy. Paste the blocks that this prints into its file:",
    `  ${program} policy render cost-optimized`,
    `This cluster's nomad command is ${nomadCommandPath(cluster.folder)}.`,
    "",
    "When Nomad is ready, run a workload on the best node:",
    // If the cluster is not on the default ports, the token's variable was already printed with the addresses.
    ...(cluster.shift === 0 ? shellExportLines(cluster, 0).filter((line) => line.includes("IBRL_API_TOKEN_FILE")) : []),
    `  ${program} cluster spawn --image-ref 'raw_exec:///bin/sh?arg=-c&arg=while+date;+do+sleep+1;+done' --cpu 1 --mem 32`,
    `  ${program} cluster list`,
    `  ${program} cluster logs -f ID`,
    "",
  ];
}

/** Commands get this address even before Nomad runs, because their default could be that of a real agent. */
function nomadUrl({ address, ports }: LocalNode): string {
  return `http://${address}:${ports.nomadHttp}`;
}

function shellExportLines(cluster: LocalCluster, nodeIndex: number): string[] {
  const variables = { ...cluster.environment(nodeIndex), NOMAD_ADDR: nomadUrl(cluster.nodes[nodeIndex] as LocalNode) };
  return Object.entries(variables).map(([name, value]) => `  export ${name}=${value}`);
}

function joinLines(lines: readonly (string | false | undefined)[]): string {
  return lines.filter((line) => typeof line === "string").join("\n");
}
