/** Runs the local cluster of cluster.ts with each node in its own network namespace, and removes all of it again. */
import { readFileSync } from "node:fs";
import type { LocalCluster, LocalClusterOptions } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { startTestCluster, stopTestCluster, testRunFolder } from "./cluster.js";
import { NamespaceNetwork } from "./netns.js";
import { sidecarOf } from "./observe.js";

interface ClusterLabOptions extends Partial<LocalClusterOptions> {
  /** This many further namespaces are outside the cluster. */
  spare?: number;
  /** This hook is called once the network exists, before the agents start. */
  before?: () => void | Promise<void>;
}

export class ClusterLab {
  folder!: RunFolder;
  network!: NamespaceNetwork;
  #cluster: LocalCluster | undefined;
  readonly #clients: WorkloadClient[] = [];

  async start({ nodes = 3, spare = 0, before, ...options }: ClusterLabOptions): Promise<LocalCluster> {
    this.folder = testRunFolder();
    this.network = await NamespaceNetwork.create(nodes + spare, this.folder);
    await before?.();
    const placement = (index: number) => this.network.nodes[index]!.placement;
    this.#cluster = await startTestCluster({ nodes, placement, ...options });
    return this.#cluster;
  }

  /** Makes a node's gRPC port reachable for the test, and returns its address and a client with the node's token. */
  async connect(index: number): Promise<{ address: string; client: WorkloadClient }> {
    const { grpcAddr, apiTokenFile } = sidecarOf(this.#cluster?.nodes[index]);
    const address = await this.network.nodes[index]!.forward(Number(grpcAddr.split(":")[1]));
    const client = new WorkloadClient(address, { apiToken: readFileSync(apiTokenFile, "utf8").trim() });
    this.#clients.push(client);
    return { address, client };
  }

  /** Also cleans up after a start that has failed. */
  async end(): Promise<void> {
    for (const client of this.#clients) client.close();
    await stopTestCluster(this.#cluster);
    await this.network?.remove();
  }
}
