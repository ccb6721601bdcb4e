/** Takes one version of IBRL through the benchmark, on a cluster of its own. */
import { RUN_LOGS, SeriesDirectory } from "../../src/features/signed-series.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { runCli } from "../../test/harness/built-cli.js";
import type { ImitatedCluster } from "./cluster.js";
import { CONTROLLER_FLAGS, Daemon } from "./daemon.js";
import { batchJob, POLICY, SERVICE_COUNT, serviceJob, systemJob } from "./jobs.js";

export interface Scenario {
  nodes: number;
  /** The number of policies that follow the database. The jobs use the first. */
  policies: number;
  /** The finished allocations of the real node, and of each other node. */
  finished: { own: number; others: number };
  /** Where the four new batch allocations of each minute run. */
  newWork: "own" | "others";
  hasMeter: boolean;
  /** Whether there are two controllers and 100 services. */
  hasPlacement: boolean;
}

/** The values by their labels. */
export type Figures = Record<string, number>;

const SYSTEM_JOBS = 3;
const SERVICES = { service: 70, following: 30 };
const NEW_WORK_INTERVAL_MS = 15_000;

export class Trial {
  readonly daemons: Daemon[] = [];
  /** The allocations that had finished on the real node when the count began. */
  #finished: string[] = [];

  constructor(
    private readonly project: string,
    private readonly scenario: Scenario,
    private readonly cluster: ImitatedCluster,
    private readonly run: RunFolder,
  ) {}

  async fillCluster(): Promise<void> {
    const { cluster } = this;
    const { nodes, finished } = this.scenario;
    // The real node is filled first, while the scheduler need not search for it.
    await cluster.addClients(1);
    await cluster.addFinished(finished.own, true);
    await cluster.addClients(nodes - 1);
    for (let i = 0; i < SYSTEM_JOBS; i += 1) await cluster.submit(systemJob(`system-${i}`));
    await cluster.addFinished(finished.others * (nodes - 1), false);
    await cluster.startPublishing();
  }

  async startIbrl(): Promise<void> {
    const { cluster } = this;
    const { hasMeter, hasPlacement, newWork } = this.scenario;
    if (hasPlacement) await this.#startPlacement();
    await this.#start("sidecar", "sidecar", hasMeter ? ["--traffic-meter=nft"] : []);
    cluster.repeat(NEW_WORK_INTERVAL_MS, () => cluster.submit(batchJob("batch", 1, newWork === "own")));
  }

  beginCount(): void {
    for (const daemon of this.daemons) daemon.resetCounts();
    this.#finished = [...this.cluster.realClient.finished];
  }

  endCount(minutes: number): Figures {
    const figures: Figures = {};
    let allBytes = 0;
    for (const { name, nomad, consul, cpuSeconds, peakMib, restarts } of this.daemons) {
      const { requests, bytes } = nomad.total();
      allBytes += bytes * (name === "sidecar" ? this.scenario.nodes : 1);
      figures[`${name}: requests to Nomad a minute`] = requests / minutes;
      figures[`${name}: MB from Nomad a minute`] = bytes / 1e6 / minutes;
      figures[`${name}: MB from Consul a minute`] = consul.total().bytes / 1e6 / minutes;
      figures[`${name}: lists of Consul's nodes a minute`] =
        (consul.tallies.get("/v1/catalog/nodes")?.requests ?? 0) / minutes;
      figures[`${name}: CPU seconds a minute`] = cpuSeconds / minutes;
      figures[`${name}: peak memory, MiB`] = peakMib;
      figures[`${name}: restarts`] = restarts;
    }
    const recorded = new Set(this.daemons.flatMap(({ stateDir }) => new SeriesDirectory(stateDir, RUN_LOGS).list()));
    figures["finished allocations without a run record"] = this.#finished.filter((id) => !recorded.has(id)).length;
    if (this.scenario.hasPlacement) figures["all of IBRL: MB from Nomad a minute"] = allBytes / 1e6 / minutes;
    return figures;
  }

  /** Moves the database to another zone, and waits until all following allocations are healthy there. */
  async failOver(): Promise<Figures> {
    const { cluster } = this;
    const all = SERVICES.following * SERVICE_COUNT;
    const toMove = all - cluster.countHealthy("following", "b");
    const startedAtMs = performance.now();
    const secondsUntil = async (what: string, isTrue: () => boolean) => {
      await cluster.until(what, isTrue);
      return (performance.now() - startedAtMs) / 1_000;
    };
    const earlierWrites = cluster.metadataWritesAtMs.length;
    await cluster.moveDatabase("b");
    const firstS = await secondsUntil("the first stop", () => cluster.countHealthy("following") < all);
    const lastS = await secondsUntil("the last move", () => cluster.countHealthy("following", "b") === all);
    const writesS = cluster.metadataWritesAtMs.slice(earlierWrites).map((atMs) => (atMs - startedAtMs) / 1_000);
    return {
      "failover: allocations moved": toMove,
      "failover: writes to clients": writesS.length,
      "failover: seconds to the first write": writesS[0] ?? NaN,
      "failover: seconds to the last write": writesS.at(-1) ?? NaN,
      "failover: seconds to the first stop": firstS,
      "failover: seconds to the end": lastS,
      "failover: allocations a minute, after the first stop": (60 * toMove) / (lastS - firstS),
      "failover: leader's peak memory, MiB": this.daemons[0]?.peakMib ?? NaN,
    };
  }

  async #startPlacement(): Promise<void> {
    const { cluster } = this;
    const { host, port } = cluster.servers.consul;
    await cluster.moveDatabase("a");
    const putPolicy = (name: string) =>
      runCli(
        ["policy", "put", name, "--near", "db", "--consul"],
        { CONSUL_HTTP_ADDR: `${host}:${port}` },
        this.project,
      );
    // Without a leader, the command stores the policy and fails. The first write to a client then has all its ranks.
    const others = Array.from({ length: this.scenario.policies - 1 }, (_, i) => `${POLICY}-${i + 2}`);
    await Promise.all([POLICY, ...others].map(putPolicy));
    await this.#start("leader", "controller", CONTROLLER_FLAGS);
    // The command succeeds when Nomad shows all ranks, so the following jobs start beside the database.
    await cluster.until("the ranks", async () => {
      const { code, stderr } = await putPolicy(POLICY);
      if (code !== 0) console.error(stderr);
      return code === 0;
    });
    await this.#start("standby", "controller", CONTROLLER_FLAGS);
    const kinds = ["service", "following"] as const;
    for (const kind of kinds)
      for (let i = 0; i < SERVICES[kind]; i += 1) await cluster.submit(serviceJob(`${kind}-${i}`, kind));
    await cluster.until("healthy services", () =>
      kinds.every((kind) => cluster.countHealthy(kind) === SERVICES[kind] * SERVICE_COUNT),
    );
  }

  async #start(name: string, command: "sidecar" | "controller", flags: readonly string[]): Promise<void> {
    const daemon = new Daemon(name, this.cluster, this.run);
    this.daemons.push(daemon);
    await daemon.start(this.project, command, flags);
  }
}
