/**
 * Runs a controller as `runController` does, with the real lock, leader loop, tracking of outages and steering. Its
 * core has no servers, and takes the nodes' records ready-made.
 */
import type { Core } from "../../../src/feature.js";
import { loadPlacementConfig } from "../../../src/features/placement/config.js";
import { createControllerMembership } from "../../../src/features/placement/leader/controller.js";
import { ledgerKey } from "../../../src/features/placement/leader/ledger-key.js";
import { createPlacementFeatures } from "../../../src/main.js";
import { Backoff } from "../../../src/runtime/limits/backoff.js";
import { onTick, runAll } from "../../../src/runtime/loops.js";
import type { Runtime } from "../../../src/runtime/runtime.js";
import { createMetrics } from "../../../src/runtime/telemetry/metrics.js";
import { resolveControllerSettings } from "../../../src/settings.js";
import { connectAgents } from "../../../src/sidecar/self/agents.js";
import { loadSelf } from "../../../src/sidecar/self/self.js";
import { recordingLogger } from "../loggers.js";
import { seededRandom } from "../seeded-random.js";
import { connectModelConsul } from "./consul-agent.js";
import { POLICY } from "./model-nomad.js";
import { connectModelNomad } from "./nomad-agent.js";
import { Process } from "./process.js";
import { PRICE_POLICY } from "./turnover.js";
import type { World } from "./world.js";

export class Controller {
  process: Process | undefined;
  /** Runs after each write to the ledger, which is the last step before a stop. */
  onLedgerWrite: (() => void) | undefined;

  constructor(
    private readonly world: World,
    readonly node: number,
    private readonly stateDir: string,
  ) {}

  /** True if the running process has the lock. The session of a killed one can hold it for a while. */
  get isLeading(): boolean {
    return this.process?.isRunning === true && this.process.hasWonLock && this.world.leader === this.node;
  }

  /** Starts a process that remembers nothing, unless one is running or the node is dead. */
  start(): void {
    if (this.process?.signal.aborted === false || this.world.faults.isDead(this.node)) return;
    const process = (this.process = new Process(this.world, this.node));
    this.#run(process).catch((error: unknown) => this.world.errors.push(error));
  }

  async #run(process: Process): Promise<void> {
    const { world } = this;
    const env = {
      IBRL_STATE_DIR: this.stateDir,
      IBRL_NOMAD_POLICIES: world.scenario.turnover ? `${POLICY},${PRICE_POLICY}` : POLICY,
      IBRL_NOMAD_ELIGIBILITY: world.scenario.eligibility,
      IBRL_REBALANCE: world.selection.include.join(","),
      IBRL_REBALANCE_EXCEPT: world.selection.except.join(","),
    };
    const settings = resolveControllerSettings({ flags: {}, env, hostname: process.name, isRoot: false });
    const runtime = runtimeOf(process);
    const consul = connectModelConsul(process, (key) => key === ledgerKey("dc1") && this.onLedgerWrite?.());
    const agents = { ...connectAgents(settings, runtime, () => consul), nomad: connectModelNomad(process) };
    const { consulHealth } = agents;
    const core = {
      settings,
      runtime,
      agents,
      self: loadSelf(settings, runtime, agents.problems),
      view: { list: async () => world.views(), outages: () => consulHealth.outages(), cache: world.cache },
      watch: { peerRecords: { list: async () => {} } },
    } as unknown as Core;
    const features = [
      createControllerMembership(core),
      ...createPlacementFeatures(core, loadPlacementConfig(settings, runtime)),
    ];
    // ConsulHealth forgets failed writes after a late poll, which would hide an outage that never ends.
    const mayPollLate = () => !world.faults.has("refused writes") && consulHealth.outages().length === 0;
    const sleep = (ms: number, signal?: AbortSignal) =>
      mayPollLate() ? process.clock.sleep(ms, signal) : process.sleepExactly(ms, signal);
    const sources = onTick(
      { ...process.clock, sleep },
      () => consulHealth.pollIntervalMs,
      (signal) => consulHealth.poll(signal),
    );
    await runAll(Object.assign({ sources }, ...features.map(({ loops }) => loops)), process.signal, runtime.logger);
  }
}

function runtimeOf({ world, node, name, clock, signal }: Process): Runtime {
  const random = seededRandom(world.scenario.seed + node);
  const { logger } = recordingLogger(({ err, ...fields }, message, level) => {
    // The loops log every error and go on, also after a mistake in the program.
    if (err instanceof TypeError || err instanceof RangeError) world.errors.push(err);
    // The timeline shows all ranks in one line.
    if (level === "debug" || "meta" in fields || signal.aborted) return;
    if (message?.startsWith("a replacement has failed")) world.onFailedReplacement(String(fields["job"]));
    world.timeline.add(name, `${message} ${JSON.stringify({ error: (err as Error | undefined)?.message, ...fields })}`);
  });
  return { logger, clock, random, backoff: () => new Backoff(random), metrics: createMetrics({ defaults: false }) };
}
