/** Fills two real servers with imitated clients and their jobs. The first client leaves its records to a real sidecar. */
import { createInterface } from "node:readline";
import { forEachConcurrently } from "../../src/base/for-each-concurrently.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { type Allocation, ImitatedClient } from "./client.js";
import type { Imitations } from "./counting-proxy.js";
import { batchJob, type JobKind, loadJob } from "./jobs.js";
import { connectRpc, type NomadRpc } from "../../test/harness/nomad-rpc.js";
import { pinKey, publishRecords } from "./records.js";
import type { ServerName, Servers } from "./servers.js";

const RPC_CONNECTIONS = 32;
const PUBLISH_INTERVAL_MS = 100_000;
/** The number of allocations above which a real client collects its finished ones. */
const MAX_HELD_ALLOCATIONS = 50;
const WAIT_TIMEOUT_MS = 1_800_000;

export class ImitatedCluster {
  /** The times of `performance.now()` at which IBRL wrote to a client's metadata. */
  readonly metadataWritesAtMs: number[] = [];
  readonly #clients = new Map<string, ImitatedClient>();

  constructor(
    readonly servers: Servers,
    private readonly signal: AbortSignal,
  ) {}

  get realClient(): ImitatedClient {
    return [...this.#clients.values()][0] as ImitatedClient;
  }

  get otherClients(): ImitatedClient[] {
    return [...this.#clients.values()].slice(1);
  }

  async addClients(count: number): Promise<void> {
    const { consul, nomad } = this.servers;
    const first = this.#clients.size;
    if (first === 0) this.#inBackground(this.#followAllocations());
    const connections = Array.from({ length: Math.min(count, RPC_CONNECTIONS) }, () => connectRpc(nomad.host));
    const added = Array.from(
      { length: count },
      (_, i) => new ImitatedClient(first + i, connections[i % RPC_CONNECTIONS] as NomadRpc, consul),
    );
    for (const client of added) this.#clients.set(client.id, client);
    await forEachConcurrently(added, RPC_CONNECTIONS, (client) => client.join());
  }

  /** Adds publishing clients that other work fills to between 2 and 80 %. The first client stays without a sidecar and jobs. */
  async addLoadedClients(count: number, random: () => number): Promise<void> {
    await this.addClients(count + 1);
    for (const { name } of this.otherClients) await this.submit(loadJob(name, 0.02 + 0.78 * random()));
    await this.until("the other work", () => this.otherClients.every(({ running }) => running.size > 0));
    await this.startPublishing();
  }

  async setEligibility(zone: string, Eligibility: "eligible" | "ineligible"): Promise<void> {
    for (const { id } of this.otherClients.filter((client) => client.zone === zone))
      await this.servers.nomad.call(`node/${id}/eligibility`, { NodeID: id, Eligibility });
  }

  /** Publishes the records of all imitated sidecars, and then renews them in turns. */
  async startPublishing(): Promise<void> {
    const { consul } = this.servers;
    const ring = this.otherClients;
    await forEachConcurrently(ring, 16, async (client) => {
      await pinKey(consul, client);
      await publishRecords(consul, client, ring);
    });
    let turn = 0;
    this.repeat(PUBLISH_INTERVAL_MS / ring.length, () =>
      publishRecords(consul, ring[turn++ % ring.length] as ImitatedClient, ring),
    );
  }

  async submit(Job: object): Promise<void> {
    await this.servers.nomad.call("jobs", { Job });
  }

  /** Lets this many batch allocations finish, either on the real node or spread over the others. */
  async addFinished(count: number, isOnRealNode: boolean): Promise<void> {
    const finished = () => [...this.#clients.values()].reduce((sum, client) => sum + client.finished.size, 0);
    const perJob = isOnRealNode ? 100 : 2_000;
    for (let left = count; left > 0; left -= perJob) {
      const added = Math.min(left, perJob);
      const total = finished() + added;
      await this.submit(batchJob("finished", added, isOnRealNode));
      await this.until("finished allocations", () => finished() >= total);
    }
  }

  async moveDatabase(zone: string): Promise<void> {
    const node = { Node: "managed", Address: "127.2.0.1", NodeMeta: { zone } };
    await this.servers.consul.call("catalog/register", { ...node, Service: { Service: "db" } });
  }

  countHealthy(kind: JobKind, zone?: string): number {
    return this.otherClients
      .filter((client) => zone === undefined || client.zone === zone)
      .flatMap(({ healthy, running }) => [...healthy].filter((id) => running.get(id)?.taskGroup === kind)).length;
  }

  async until(what: string, isTrue: () => boolean | Promise<boolean>): Promise<void> {
    const attempt = async () => (await isTrue()) || undefined;
    await waitFor(what, attempt, { timeoutMs: WAIT_TIMEOUT_MS, everyMs: 500, signal: this.signal });
  }

  repeat(intervalMs: number, action: () => Promise<void>): void {
    const timer = setInterval(() => this.#inBackground(action()), intervalMs);
    this.signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** Returns the responses that would need a real client or real gossip. */
  imitations(): Record<ServerName, Imitations> {
    const { consul, nomad } = this.servers;
    return {
      nomad: {
        "/v1/client/metadata": async (body) => {
          const { NodeID, Meta } = JSON.parse(body) as { NodeID: string; Meta: Record<string, string | null> };
          this.metadataWritesAtMs.push(performance.now());
          this.#inBackground(this.#clients.get(NodeID)?.setMeta(Meta));
          return { Meta };
        },
        "/v1/agent/self": async () => {
          const self = await nomad.call<{ stats: object }>("agent/self");
          const { id, running, finished } = this.realClient;
          const held = Math.min(MAX_HELD_ALLOCATIONS, running.size + finished.size);
          return { ...self, stats: { ...self.stats, client: { node_id: id, num_allocations: String(held) } } };
        },
        "/v1/client/allocation/ID/stats": async () => ({
          ResourceUsage: {
            CpuStats: { Measured: ["Percent"], Percent: 5 },
            MemoryStats: { Measured: ["RSS"], RSS: 2e8 },
          },
        }),
      },
      consul: {
        "/v1/agent/members": async () => {
          const [server] = await consul.call<[{ Tags: { build: string } }]>("agent/members");
          const member = ({ id, name, address }: ImitatedClient) => {
            const Tags = { role: "node", dc: "dc1", id, build: server.Tags.build };
            return { ...server, Name: name, Addr: address, Tags };
          };
          return [server, ...this.otherClients.map(member)];
        },
      },
    };
  }

  async #followAllocations(): Promise<void> {
    for await (const line of createInterface(await this.servers.nomad.open("event/stream?topic=Allocation"))) {
      const { Events = [] } = JSON.parse(line) as { Events?: { Payload: { Allocation: Allocation } }[] };
      for (const allocation of Events.map(({ Payload }) => Payload.Allocation))
        this.#inBackground(this.#clients.get(allocation.NodeID)?.onAllocation(allocation));
    }
    throw new Error("Nomad has closed its event stream");
  }

  #inBackground(work: Promise<void> | undefined): void {
    work?.catch((error: unknown) => this.signal.aborted || console.error(error));
  }
}
