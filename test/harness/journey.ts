/** Has the steps that both forms of the journey share. They follow the manual on Nomad 1.11.3. */
import { join } from "node:path";
import { packTarball } from "../../src/dev/agents/job-tarball.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { builtProject } from "./built-cli.js";
import { eventually } from "./cluster.js";
import { FOLDER_PREFIX, JobLab } from "./job-lab.js";

export const WAIT = { timeoutMs: 300_000, everyMs: 1_000 };
/** Each node is cheaper than the one before it. */
const PRICES = ["0.09", "0.05", "0.01"];

export class Journey extends JobLab {
  /** Starts all agents, and sets $ID1, $ID2 and so on to the clients' IDs. */
  override async start(): Promise<void> {
    for (const [index, price] of this.layout.lacksPrices ? [] : PRICES.entries())
      this.clients[index] = { ...this.clients[index], meta: { ibrl_price: price } };
    const [tarball] = await Promise.all([packTarball(builtProject()), super.start()]);
    this.publish(tarball);
    const { nodes, spareClients } = this.layout;
    if (spareClients === undefined) await this.startNomad(nodes - 1);
    await this.awaitClients(nodes - (spareClients ?? 0));
  }

  async awaitClients(length: number): Promise<void> {
    await eventually(async () => {
      const clients = await this.readNomad<{ ID: string; Name: string; Status: string }[]>("/v1/nodes");
      expect(clients.filter(({ Status }) => Status === "ready")).toHaveLength(length);
      for (const { ID, Name } of clients) this.env[Name.replace("node-", "ID")] = ID;
    }, WAIT);
  }

  /** Waits until this many sidecars publish the capability, and returns their keys. */
  keysWith(capability: string, count: number): Promise<string[]> {
    return eventually(async () => {
      const beacons = (await this.beacons()).filter(({ capabilities }) => capabilities.includes(capability));
      expect(beacons).toHaveLength(count);
      return beacons.map(({ key }) => key);
    }, WAIT);
  }

  /** Kills these nodes, starts them when Nomad has marked them down, and waits until each has a new sidecar that is ready. */
  async reboot(names: readonly string[], afterStart?: () => Promise<void>, httpPort = 8_001): Promise<void> {
    const nodes = this.cluster.nodes.filter(({ name }) => names.includes(name));
    for (const name of names) killNode(join(this.cluster.folder, name), FOLDER_PREFIX);
    await eventually(async () => !(await this.running("")).some(({ NodeName }) => names.includes(NodeName)), WAIT);
    await Promise.all(nodes.map((node) => this.cluster.startNode(node)));
    await afterStart?.();
    await eventually(async () => {
      const sidecars = (await this.running()).map(({ NodeName }) => NodeName);
      expect(sidecars).toEqual(expect.arrayContaining([...names]));
      for (const { index } of nodes)
        await this.space(index).exec("curl", "-fsS", `http://127.0.0.1:${httpPort}/readyz?joined`);
    }, WAIT);
  }

  /** Waits until the running allocations of the jobs whose ID starts with `job` are on exactly these nodes. */
  async expectRunsOn(job: string, ...nodes: string[]): Promise<void> {
    await eventually(async () => {
      const allocations = (await this.running("")).filter(({ JobID }) => JobID.startsWith(job));
      expect(allocations.map(({ NodeName }) => NodeName)).toEqual(nodes);
    }, WAIT);
  }
}
