/**
 * `hypercore dev` runs the local cluster of `npm start` until Ctrl-C, or injects a fault into a local cluster that is
 * already running.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { Args, Flags, type Interfaces } from "@oclif/core";
import { repeatable } from "../cli/command/flags/flags.js";
import { withoutSecrets } from "../cli/command/flags/secrets.js";
import { DEV_CLUSTER_VARIABLE } from "../runtime/settings/settings.js";
import { BaseCommand } from "../cli/command/base-command.js";
import { SHUTDOWN_SIGNALS, runUntilInterrupted } from "../cli/command/daemon.js";
import { DevError, reasonOf } from "../dev/dev-error.js";
import {
  unexpectedExitNotice,
  jobNotice,
  type Layout,
  moreCommandsText,
  moreCommandsFile,
  nextSteps,
  nomadNotice,
  noNomadNotice,
  clusterStartedLine,
} from "../dev/guide.js";
import { type Disturbance, disturbNode, killNode } from "../dev/faults/disturb-node.js";
import {
  type LocalCluster,
  type LocalClusterOptions,
  type LocalNode,
  startLocalCluster,
  withoutClusterVariables,
} from "../dev/local-cluster.js";
import { type Addressing, defaultAddressing } from "../dev/ports.js";
import { createProgress, inBackground, type Progress } from "../dev/progress.js";
import { projectRoot } from "../runtime/project-root.js";
import { DEV_FOLDER_PREFIX } from "../dev/run-folder.js";
import { requestStart, serveStartRequests } from "../dev/start-node.js";
import { checkJobNode, runSidecarJob, writeJobVariables } from "../dev/agents/job-node.js";
import { EXAMPLE_DATABASE, MARKET_NODES, marketEnvironment, marketNotice } from "../dev/layouts/market.js";
import {
  createDatabase,
  DATABASE_POLICY,
  DATABASE_TARGET,
  failOver,
  tagReplica,
} from "../dev/layouts/movable-database.js";
import { NODE_ZONES, zonesEnvironment, zonesNotice } from "../dev/layouts/zones.js";
import { execute } from "../dev/binaries/program.js";
import { writeNomadCommand } from "../dev/agents/nomad-command.js";
import { waitForMeasurements, waitForNomadClients } from "../dev/agents/listed-nodes.js";
import { OPTIONAL_DRIVERS } from "../dev/agents/nomad-agent.js";
import { connectionVariables, OUTWARD_VARIABLES, sidecarSettings } from "../dev/user-environment.js";
import { wrapFor } from "../cli/terminal/wrap.js";

/** Two signals within this time count as one Ctrl-C, because both the terminal and npm send a signal. */
const SIGNAL_DEBOUNCE_MS = 500;

const FAULT_FLAG_CHOICES = ["large-packets", "some-paths", "host-stalled"] as const satisfies readonly Disturbance[];
/** The message that confirms a fault is the node's name followed by one of these texts. */
const FAULT_DESCRIPTIONS: Record<Disturbance, string> = {
  slow: "is slow",
  lossy: "is lossy",
  "large-packets": "loses packets above 1,400 bytes",
  "some-paths": "loses all packets on one of 8 paths",
  "host-stalled": "stands still again and again",
};

type DevFlags = Interfaces.InferredFlags<typeof Dev.flags>;
type SidecarVariables = Readonly<Record<string, string>>;

export default class Dev extends BaseCommand {
  static override summary = "Start a local test cluster with Consul, Nomad and sidecars.";
  static override description =
    "The test cluster does not affect a Consul or Nomad that already runs on this machine. " +
    "Ctrl-C stops the cluster and deletes all its data.\n\n" +
    "To see how IBRL reports a fault, run the command in a second terminal with --kill, --slow, --lossy or " +
    "--fault. To see a job follow its database, start the cluster with --zones, and then use --failover.";
  static override examples = [
    "<%= config.bin %> dev",
    "<%= config.bin %> dev --market",
    "<%= config.bin %> dev --zones",
    "<%= config.bin %> dev --failover",
    "<%= config.bin %> dev --nodes 5",
    "<%= config.bin %> dev --once",
    "<%= config.bin %> dev --kill node-2",
    "<%= config.bin %> dev --start node-2",
    "<%= config.bin %> dev --slow node-3",
    "<%= config.bin %> dev --fault large-packets node-3",
  ];
  static override args = {
    node: Args.string({
      description: "Node for --fault. For --failover, the cluster's directory if several are running.",
    }),
  };
  static override flags = {
    nodes: Flags.integer({ summary: "Number of nodes.", default: 3, min: 1, max: 50 }),
    market: Flags.boolean({
      summary: "Start four nodes with different prices. A simulated delay puts the cheapest one farther away.",
      exclusive: ["nodes"],
    }),
    zones: Flags.boolean({
      summary:
        "Start two zones of two nodes, with a simulated delay between them, an example database and a policy for it.",
      exclusive: ["nodes", "market", "once", "job", "try-job"],
    }),
    failover: Flags.boolean({
      summary: "Move the example database of the running --zones cluster to the other zone.",
      exclusive: ["zones", "market", "nodes", "kill", "slow", "lossy", "fault", "start"],
    }),
    once: Flags.boolean({ summary: "Print the node list, stop the cluster and exit." }),
    nomad: Flags.boolean({ summary: "Also start Nomad.", default: true, allowNo: true }),
    driver: Flags.option({
      summary: "Task driver that Nomad may use besides exec and raw_exec. Repeatable.",
      options: OPTIONAL_DRIVERS,
      ...repeatable,
    })(),
    "pass-env": Flags.string({
      summary:
        "Environment variable to pass to the sidecars that is withheld by default, such as IBRL_NOTIFY_URL. " +
        "Repeatable.",
      options: OUTWARD_VARIABLES,
      helpValue: "NAME",
      ...repeatable,
    }),
    job: Flags.boolean({
      summary: "Run the last node's sidecar as a Nomad job. Needs root.",
      exclusive: ["once", "try-job"],
    }),
    "try-job": Flags.boolean({
      summary: "Start no sidecar on the last node, so that you can run it there as a Nomad job. Needs root.",
      exclusive: ["once"],
    }),
    kill: Flags.string({
      summary: "Kill this node of the running cluster: its agents, sidecar and workloads.",
      helpValue: "NODE",
    }),
    slow: Flags.string({
      summary: "Delay this node's probes by 0.1 s in the running cluster, until Ctrl-C.",
      helpValue: "NODE",
      exclusive: ["kill"],
    }),
    lossy: Flags.string({
      summary: "Drop one in ten of this node's probes in each direction in the running cluster, until Ctrl-C.",
      helpValue: "NODE",
      exclusive: ["kill", "slow"],
    }),
    fault: Flags.option({
      summary:
        "Give NODE of the running cluster this fault until Ctrl-C. large-packets: probes above 1,400 bytes are lost. " +
        "some-paths: one of 8 paths is dead. host-stalled: its sidecar is paused again and again.",
      options: FAULT_FLAG_CHOICES,
      helpValue: "KIND",
      exclusive: ["kill", "slow", "lossy"],
    })(),
    start: Flags.string({
      summary: "Restart a node that you have killed with --kill.",
      helpValue: "NODE",
      exclusive: ["kill", "slow", "lossy", "fault"],
    }),
    addressing: Flags.option({
      summary: "Give each node its own loopback address (default on Linux), or its own ports.",
      options: ["addresses", "ports"] as const satisfies readonly Addressing[],
    })(),
  };

  async run(): Promise<void> {
    const { args, flags } = await this.parse(Dev);
    if (flags.failover) return this.log(await failOver(DEV_FOLDER_PREFIX, args.node));
    if (flags.fault !== undefined) {
      if (args.node !== undefined) return this.#injectFault(args.node, flags.fault);
      throw new DevError("bad-option", `--fault needs a node, for example: --fault ${flags.fault} node-3`);
    }
    if (args.node !== undefined)
      throw new DevError(
        "bad-option",
        `Unexpected argument ${JSON.stringify(args.node)}. Only --fault and --failover take one.`,
      );
    if (flags.start !== undefined) return this.#restartNode(flags.start);
    if (flags.kill !== undefined)
      return this.log(`${flags.kill}: killed ${killNode(flags.kill, DEV_FOLDER_PREFIX).length} processes`);
    if (flags.slow !== undefined) return this.#injectFault(flags.slow, "slow");
    if (flags.lossy !== undefined) return this.#injectFault(flags.lossy, "lossy");
    checkClusterFlags(flags);
    return this.#runCluster(flags);
  }

  async #runCluster(flags: DevFlags): Promise<void> {
    const progress = createProgress(process.stderr, (text) => wrapFor(process.stderr, text));
    const settings = announceSettings(flags, progress);
    let cluster: LocalCluster | undefined;
    const { signal, stopListening } = listenForShutdown(() => void cluster?.stop({ force: true }));
    const startedAt = performance.now();
    try {
      const running = (cluster = await startLocalCluster({ ...clusterOptions(flags, settings), progress, signal }));
      running.onUnexpectedExit((death) => this.logToStderr(`\n${unexpectedExitNotice(running, death)}`));
      const nomad = await startNomad(running, flags, progress, signal);
      await this.#printFirstTable(running, flags, startedAt, progress, signal);
      if (flags.market) this.logToStderr(marketNotice(hasJobNode(flags)));
      if (flags.zones) this.logToStderr(zonesNotice(settings));
      if (!flags.once) await this.#serveUntilStopped(running, flags, nomad.isExpected, signal);
    } catch (error) {
      // Ctrl-C is the normal way to stop. With --once it is a failure, because the nodes were not printed.
      if (!signal.aborted) throw error;
      if (flags.once) this.exit(130);
    } finally {
      await stopCluster(cluster, progress);
      stopListening();
    }
  }

  async #printFirstTable(
    cluster: LocalCluster,
    flags: DevFlags,
    startedAt: number,
    progress: Progress,
    signal: AbortSignal,
  ): Promise<void> {
    try {
      await waitForMeasurements(cluster, progress, signal);
      this.logToStderr(clusterStartedLine(cluster, performance.now() - startedAt));
      // Scripts read the output of --once, so it keeps the default format, which in a pipe is the long listing.
      await printNodes(cluster, flags.once ? [] : ["--format=table"], signal);
    } catch (error) {
      if (flags.once || signal.aborted) throw error;
      progress.note(`✗ The cluster runs, but its first table is missing: ${reasonOf(error)}`);
    }
  }

  /** Prints the next steps, and serves `dev --start` until Ctrl-C. */
  async #serveUntilStopped(
    cluster: LocalCluster,
    flags: DevFlags,
    canRunWorkloads: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    writeFileSync(moreCommandsFile(cluster), moreCommandsText(cluster, this.#programName(), canRunWorkloads));
    this.log(nextSteps(cluster, this.#programName(), layoutOf(flags), connectionVariables(process.env)));
    const onStarted = ({ name }: LocalNode): void => {
      if (flags.zones) void tagReplica(cluster.folder);
      this.logToStderr(`\n${name} runs again.`);
    };
    await serveStartRequests(cluster, onStarted, signal);
  }

  async #restartNode(name: string): Promise<void> {
    const started = await requestStart(name, DEV_FOLDER_PREFIX);
    this.log(started === 0 ? `${name} runs already` : `${name} runs again`);
  }

  async #injectFault(name: string, how: Disturbance): Promise<void> {
    await runUntilInterrupted((signal) => {
      const disturbing = disturbNode(name, how, DEV_FOLDER_PREFIX, signal);
      this.log(`${name} ${FAULT_DESCRIPTIONS[how]} until you press Ctrl-C`);
      return disturbing;
    });
  }

  /** Returns the program name for printed commands. In a checkout it is a path, because `hypercore` is not in PATH. */
  #programName(): string {
    // npm leaves the link out of the package.
    const link = join(projectRoot(), "bin/hypercore");
    const fromHere = relative(process.cwd(), existsSync(link) ? link : join(projectRoot(), "bin/run.js"));
    return fromHere.startsWith("..") ? this.config.bin : fromHere;
  }

  override async catch(error: Error): Promise<void> {
    if (error instanceof DevError)
      this.error(withoutSecrets(error.message, this.argv), { exit: error.code === "bad-option" ? 2 : 1 });
    await super.catch(error);
  }
}

const layoutOf = (flags: DevFlags): Layout => (["market", "zones"] as const).find((name) => flags[name]) ?? "plain";
const hasJobNode = (flags: DevFlags): boolean => flags.job || flags["try-job"];
const wantsNomad = (flags: DevFlags): boolean => flags.nomad && !flags.once;

function checkClusterFlags(flags: DevFlags): void {
  if (hasJobNode(flags)) checkJobNode(flags.job ? "--job" : "--try-job", flags);
  if ((flags.zones || flags.driver !== undefined) && !flags.nomad)
    throw new DevError("bad-option", `--${flags.zones ? "zones" : "driver"} needs Nomad. Leave out --no-nomad.`);
}

/** Returns the user's variables that the sidecars get, and says which are used and which are not. */
function announceSettings(flags: DevFlags, progress: Progress): SidecarVariables {
  const { settings, withheld } = sidecarSettings(process.env, flags["pass-env"] ?? []);
  for (const name of withheld)
    progress.note(`Ignoring ${name}, which acts outside this cluster. To use it, add --pass-env ${name}`);
  if (Object.keys(settings).length > 0)
    progress.note(`The sidecars use ${Object.keys(settings).join(", ")} of your environment`);
  return settings;
}

/** The first Ctrl-C aborts the signal, and each later one calls `onRepeat`. */
function listenForShutdown(onRepeat: () => void): { signal: AbortSignal; stopListening: () => void } {
  const shutdown = new AbortController();
  let firstSignalAt: number | undefined;
  const onSignal = (): void => {
    const now = performance.now();
    if (firstSignalAt !== undefined && now - firstSignalAt > SIGNAL_DEBOUNCE_MS) onRepeat();
    firstSignalAt ??= now;
    shutdown.abort();
  };
  for (const signal of SHUTDOWN_SIGNALS) process.on(signal, onSignal);
  const stopListening = () => SHUTDOWN_SIGNALS.forEach((signal) => process.removeListener(signal, onSignal));
  return { signal: shutdown.signal, stopListening };
}

function clusterOptions(flags: DevFlags, settings: SidecarVariables): Omit<LocalClusterOptions, "progress"> {
  return {
    nodes: { plain: flags.nodes, market: MARKET_NODES, zones: NODE_ZONES.length }[layoutOf(flags)],
    servers: flags.nodes < 3 ? 1 : 3, // Three servers keep their quorum if one is killed.
    // By default, Consul removes a dead server within seconds, and the table could not show it as down.
    consulConfig: (index) => ({
      autopilot: { cleanup_dead_servers: false },
      ...(flags.zones ? { node_meta: { zone: NODE_ZONES[index] } } : index === 0 && EXAMPLE_DATABASE),
    }),
    nomadConfig: (index) => (flags.zones ? { client: { meta: { zone: NODE_ZONES[index] } } } : {}),
    jobNode: hasJobNode(flags),
    drivers: flags.driver ?? [],
    nomad: wantsNomad(flags) && "later",
    addressing: flags.addressing ?? defaultAddressing(),
    // A reporting period of one minute lets the user see a traffic report soon after the start.
    sidecarEnv: (index, nodes) => ({
      IBRL_USAGE_PERIOD: "1m",
      [DEV_CLUSTER_VARIABLE]: "1",
      ...(wantsNomad(flags) && { IBRL_NOMAD_POLICIES: "cost-optimized,low-latency,near-db,*" }),
      ...(flags.market && marketEnvironment(index)),
      ...(flags.zones && zonesEnvironment(index, nodes)),
      ...settings,
    }),
    packetFaults: true,
    env: process.env,
  };
}

/** `isExpected` turns false if a start in the background fails. */
async function startNomad(cluster: LocalCluster, flags: DevFlags, progress: Progress, signal: AbortSignal) {
  const nomad = { isExpected: wantsNomad(flags) };
  if (flags.zones) {
    await cluster.addNomad(progress, signal);
    await announceNomad(cluster, progress, signal);
    await setUpDatabase(cluster, progress, signal);
  } else if (nomad.isExpected) {
    // Nomad starts in the background, because building it can take minutes and the table does not need it.
    void addNomadInBackground(cluster, progress, signal).then(async (hasNomad) => {
      nomad.isExpected = hasNomad;
      if (hasJobNode(flags)) await setUpJob(cluster, progress, flags.job, signal);
    });
  }
  return nomad;
}

/** Writes the cluster's `nomad` command, and tells the user when Nomad is ready for workloads. */
async function announceNomad(cluster: LocalCluster, progress: Progress, signal: AbortSignal): Promise<void> {
  const { folder, nodes, nomadBinary } = cluster;
  const agent = nodes.find(({ nomad }) => nomad !== null)?.nomad;
  if (agent && nomadBinary) writeNomadCommand(folder, nomadBinary.path, agent.httpUrl);
  await waitForNomadClients(cluster, signal);
  progress.note(await nomadNotice(cluster));
}

/** Starts Nomad and tells the user the outcome. Resolves with false if the cluster has to run without Nomad. */
async function addNomadInBackground(cluster: LocalCluster, progress: Progress, signal: AbortSignal): Promise<boolean> {
  try {
    await cluster.addNomad(inBackground(progress));
    await announceNomad(cluster, progress, signal);
    return true;
  } catch (error) {
    // An AbortError only means that the user is stopping the cluster.
    if ((error as Error).name !== "AbortError") progress.note(noNomadNotice(error));
    return false;
  }
}

/** Registers the example database, and stores its policy with the user's own command, which waits for the ranks. */
async function setUpDatabase(cluster: LocalCluster, progress: Progress, signal: AbortSignal): Promise<void> {
  const { node, zone } = await createDatabase(cluster);
  const words = ["policy", "put", DATABASE_POLICY, "--near", DATABASE_TARGET];
  const step = progress.step(`Running hypercore ${words.join(" ")}`);
  const env = { ...withoutClusterVariables(process.env), ...cluster.environment() };
  try {
    await execute(process.execPath, [join(projectRoot(), "bin", "run.js"), ...words], { env, signal });
    step.done(`The policy ${DATABASE_POLICY} prefers nodes near ${DATABASE_TARGET} on ${node} (${zone})`);
  } catch (error) {
    step.fail();
    signal.throwIfAborted();
    // On a busy machine, the ranks can settle after the command has stopped waiting.
    progress.note(`The cluster keeps running. ${reasonOf(error)}`);
  }
}

/** Runs the last node's sidecar as a job, or without `submit` tells the user how to. A failure is only printed. */
async function setUpJob(
  cluster: LocalCluster,
  progress: Progress,
  submit: boolean,
  signal: AbortSignal,
): Promise<void> {
  const { folder, nomadBinary } = cluster;
  const last = cluster.nodes.at(-1) as LocalNode;
  if (nomadBinary === null) return;
  if (submit) progress.note(`Starting ${last.name}'s sidecar as a Nomad job. Until then, it shows as no-sidecar.`);
  try {
    const variableFile = await writeJobVariables(folder, last, signal);
    if (submit) await runSidecarJob(folder, last, variableFile, signal);
    progress.note(jobNotice(cluster, variableFile, submit));
  } catch (error) {
    if (!signal.aborted) progress.note(`✗ The sidecar's job does not run: ${reasonOf(error)}`);
  }
}

/** Runs `cluster metrics` as a child process, so that the user sees exactly what that command prints. */
async function printNodes(cluster: LocalCluster, flags: readonly string[], signal: AbortSignal): Promise<void> {
  const { IBRL_GRPC_ADDR } = cluster.environment();
  const args = [join(projectRoot(), "bin", "run.js"), "cluster", "metrics", `--grpc-addr=${IBRL_GRPC_ADDR}`];
  const child = spawn(process.execPath, [...args, ...flags], {
    env: withoutClusterVariables(process.env),
    stdio: ["ignore", "inherit", "inherit"],
    signal,
  });
  const [code] = (await once(child, "close", { signal })) as [number | null];
  if (code !== 0) throw new DevError("command-failed", `\`cluster metrics\` ended with code ${code}`);
}

async function stopCluster(cluster: LocalCluster | undefined, progress: Progress): Promise<void> {
  if (!cluster) return;
  const step = progress.step("Stopping the cluster");
  await cluster.stop();
  step.done("Stopped the cluster and deleted its data");
}
