/** Plays a scenario's turnover, and knows the true state of each name's present machine. */
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { storeSkippedNodes } from "../../../src/features/placement/install/stored-scope.js";
import { storePolicy } from "../ranked-cluster.js";
import { MINUTE_MS, zoneOf } from "./generate.js";
import { type ModelClient, uuid } from "./model-nomad.js";
import { type MachineSpec, PRICE_POLICY, PRICES, type Turnover } from "./turnover.js";
import type { World } from "./world.js";

const PROBES = { few: 12, enough: 20 };
const ENOUGH_PROBES_AFTER_MS = 40_000;
const DRAIN_MS = MINUTE_MS;

export interface Machine extends Partial<MachineSpec> {
  client: ModelClient;
  records: "none" | "refused" | "few" | "enough";
  firstRecordAtMs?: number;
}

export class Autoscaler {
  /** By the node's index. */
  readonly machines: Machine[];

  constructor(
    private readonly world: World,
    readonly turnover: Turnover,
  ) {
    this.machines = world.nomad.clients.map((client) => ({
      client,
      price: turnover.prices[client.index],
      records: "none",
    }));
  }

  async start(): Promise<void> {
    const { nomad, time, scenario } = this.world;
    await this.#storeSettings();
    for (const machine of this.machines) {
      const isSpare = machine.client.index >= this.turnover.prices.length;
      nomad.changeClient(machine.client, { meta: metaOf(machine), isSpare, isOff: isSpare, heartbeatAtMs: -Infinity });
      this.#publish(machine, isSpare ? "none" : "enough");
    }
    for (const spec of this.turnover.machines) {
      const { node, departure, joinsAtMs } = spec;
      const former = this.machines[node]!;
      if (departure)
        time.after(departure.atMs, () => (departure.how === "drain" ? this.#drain(former) : this.#vanish(former)));
      time.after(joinsAtMs, () => this.#launch(spec));
    }
    time.after(scenario.quietAtMs, () => this.machines.forEach((machine) => this.#publish(machine, "enough")));
  }

  async #storeSettings(): Promise<void> {
    const kv = this.world.consul.api(this.world.consul.agents[0]!);
    await storePolicy(kv, PRICE_POLICY, {
      tags: ["ibrl:among:meta.spot!=yes"],
      rules: { max_price_per_gb: PRICES.dear },
      scoring: { price_weight: 1, ranges: { price_per_gb: { best: PRICES.usual, worst: PRICES.refused } } },
    });
    const excluded = this.turnover.machines.filter(({ isExcluded }) => isExcluded).map(clientIdOf);
    const scope = { datacenters: ["*"], pool: "all", excluded, state: "volume", downloads: [] };
    if (this.turnover.isInstalled) await storeSkippedNodes(kv, "dc1", [], scope);
  }

  #drain(machine: Machine): void {
    const { nomad, time, timeline } = this.world;
    this.#note(machine, "is drained");
    nomad.changeClient(machine.client, { isDraining: true, isEligible: false, lastDrainAtMs: timeline.nowMs });
    time.after(DRAIN_MS, () => this.#vanish(machine));
  }

  /** Readers keep the machine's last records until a successor publishes its own. */
  #vanish(machine: Machine): void {
    this.#note(machine, "vanishes");
    machine.client.isOff = true;
    const last = this.world.views()[machine.client.index];
    this.#publish(machine, "none", { ...last, alive: false, fault: { what: "node-down" } });
  }

  #launch(spec: MachineSpec): void {
    const { nomad, time } = this.world;
    const client = nomad.replaceClient(spec.node, clientIdOf(spec), metaOf(spec));
    const machine: Machine = (this.machines[spec.node] = { ...spec, client, records: "none" });
    this.#note(machine, `joins: ${JSON.stringify(spec)}`);
    if (spec.sidecar !== "never starts") time.after(spec.sidecarAfterMs, () => this.#startSidecar(machine));
  }

  #startSidecar(machine: Machine): void {
    const { time, faults } = this.world;
    const { sidecar, client } = machine;
    this.#note(machine, `starts a sidecar that ${sidecar}`);
    if (sidecar === "has a refused key") return this.#publish(machine, "refused", { trust: "pin-conflict" });
    this.#publish(machine, "few");
    if (sidecar === "measures") time.after(ENOUGH_PROBES_AFTER_MS, () => this.#publish(machine, "enough"));
    if (sidecar === "is lossy") time.after(3 * MINUTE_MS, faults.begin("lossy node", [client.index]));
  }

  #publish(machine: Machine, records: Machine["records"], view: Partial<NodeView> = {}): void {
    const { client, price: usdPerGb = PRICES.usual } = machine;
    const probes = records === "few" || records === "enough" ? PROBES[records] : 0;
    machine.records = records;
    if (probes > 0) machine.firstRecordAtMs ??= this.world.timeline.nowMs;
    const label = `zone-${zoneOf(client.index)}`;
    this.world.changeNode(client.index, { lacksSidecar: probes === 0, probes, label, usdPerGb }, view);
  }

  #note({ client }: Machine, text: string): void {
    this.world.timeline.add("AUTOSCALER", `node-${client.index + 1} ${text}`);
  }
}

function clientIdOf({ node }: MachineSpec): string {
  return uuid("d", node + 1);
}

function metaOf({ price, isSpot }: Partial<MachineSpec>): Map<string, string> {
  return new Map(Object.entries({ ...(price && { ibrl_price: String(price) }), ...(isSpot && { spot: "yes" }) }));
}
