/** Lets a real Nomad server place the model's jobs on mock clients, and notes whether the model agrees with each choice. */
import { randomUUID } from "node:crypto";
import { guardSpread, rankBlocksJson } from "../../src/features/steering/ranks/blocks.js";
import { rankKey, sideKey } from "../../src/features/steering/ranks/rank.js";
import { eventually } from "../../test/harness/cluster.js";
import {
  type Client,
  type Job,
  NODE_CAPACITY,
  Scheduler,
  type SchedulerConfig,
} from "../../test/harness/generated-clusters/scheduler.js";
import { seededRandom } from "../../test/harness/seeded-random.js";
import { CLIENT_SIZE, groupOf, type MockedServer } from "../rank-hits/mock-clients.js";

const POLICY = "any";
const ROUNDING_ERROR = 1e-6;

type Listed = Record<"ID" | "Name" | "NodeID" | "DesiredStatus", string>;

export function countsZeroAffinity({ version }: MockedServer): boolean {
  return version.localeCompare("1.10.2", "en", { numeric: true }) >= 0;
}

export function tallyText(agreed: readonly boolean[]): string {
  return `${agreed.filter(Boolean).length} of ${agreed.length}`;
}

/** Each instance has its own clients and datacenters. Call `setClients` first. */
export class RealScheduler {
  /** The model, with Nomad's placements. */
  readonly mirror: Scheduler;
  /** For each placement of a job with the blocks, true if Nomad chose a client that the model scores highest. */
  readonly agreed: boolean[] = [];
  readonly #prefix = randomUUID();
  readonly #clientIds: string[] = [];
  readonly #allocations = new Map<string, Listed[]>();

  constructor(
    private readonly server: MockedServer,
    private readonly config: SchedulerConfig,
    clients: readonly Client[],
  ) {
    this.mirror = new Scheduler(config, clients, seededRandom(0));
  }

  /** Registers the clients that are up, or changes their metadata. */
  async setClients(clients: readonly Client[]): Promise<void> {
    this.mirror.clients = clients;
    await this.#put("/v1/operator/scheduler/configuration", { SchedulerAlgorithm: this.config.algorithm });
    await this.server.register(
      clients.flatMap(({ datacenter, isDown, rank, side }, i) => {
        const id = (this.#clientIds[i] ??= randomUUID());
        const meta = { ...(rank && { [rankKey(POLICY)]: String(rank) }), ...(side && { [sideKey(POLICY)]: side }) };
        return isDown ? [] : { id, datacenter: `${this.#prefix}-${datacenter}`, meta };
      }),
    );
  }

  nodesOf(job: Job) {
    return this.mirror.nodesOf(job);
  }

  async deploy(job: Job): Promise<void> {
    const Job = this.#jobJson(job);
    const placed = await this.#change(job, "/v1/jobs", { Job });
    placed.forEach(({ NodeID }, allocation) => this.#record(job, allocation, NodeID));
  }

  /** Stops the allocation, so that Nomad places it anew. */
  async replace(job: Job, allocation: number): Promise<void> {
    const { ID, NodeID } = (this.#allocations.get(job.id) ?? [])[allocation] as Listed;
    const placed = await this.#change(job, `/v1/allocation/${ID}/stop`, {});
    await this.server.reportEnd({ ID, NodeID });
    this.mirror.assign(job, allocation, undefined);
    this.#record(job, allocation, placed[allocation]?.NodeID);
  }

  #record(job: Job, allocation: number, clientId = ""): void {
    const { mirror } = this;
    const chosen = this.#clientIds.indexOf(clientId);
    // A guarded client's score depends on the order in which Nomad visits the clients. The model knows only its maximum.
    const rivals = mirror.feasible(job).filter((client) => !isGuarded(job, mirror.clients[client]?.rank));
    const highest = Math.max(...rivals.map((client) => mirror.score(job, client)));
    if (job.isRanked) this.agreed.push(mirror.score(job, chosen) > highest - ROUNDING_ERROR);
    mirror.assign(job, allocation, chosen);
  }

  #jobJson(job: Job) {
    const RTarget = [...(job.nodes ?? [])].map((client) => this.#clientIds[client]).join(",");
    const group = groupOf(job.count, (job.size * CLIENT_SIZE) / NODE_CAPACITY, {
      ...blocksOf(job),
      Constraints: job.nodes && [{ LTarget: "${node.unique.id}", Operand: "set_contains_any", RTarget }],
    });
    const Datacenters = [`${this.#prefix}-${job.datacenter}`];
    return { ID: `${this.#prefix}-${job.id}`, Type: "service", Datacenters, TaskGroups: [group] };
  }

  /** Returns the job's live allocations after the change, in the order of their placement. */
  async #change(job: Job, path: string, body: object): Promise<Listed[]> {
    const { nomad } = this.server;
    const { EvalID } = (await this.#put(path, body)) as { EvalID: string };
    const status = async () => (await nomad.getJson<{ Status: string }>(`/v1/evaluation/${EvalID}`)).Status;
    await eventually(async () => (await status()) === "complete", { everyMs: 20 });
    const live = (await nomad.getJson<Listed[]>(`/v1/job/${this.#prefix}-${job.id}/allocations`))
      .filter(({ DesiredStatus }) => DesiredStatus === "run")
      .sort((a, b) => a.Name.localeCompare(b.Name, "en", { numeric: true }));
    this.#allocations.set(job.id, live);
    return live;
  }

  async #put(path: string, body: object): Promise<unknown> {
    const response = await this.server.nomad.request(path, { method: "PUT", body: JSON.stringify(body) });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }
}

function isGuarded({ hasGuard, hasSpread = false }: Job, rank: number | undefined): boolean {
  const { SpreadTarget } = guardSpread(POLICY, { spread: hasSpread });
  return hasGuard === true && SpreadTarget.some(({ Value }) => Value === String(rank));
}

function blocksOf({ isRanked, hasSpread = false, hasGuard }: Job) {
  if (!isRanked) return {};
  const { affinities, spreads } = rankBlocksJson(POLICY, { spread: hasSpread });
  return { Affinities: affinities, Spreads: hasGuard ? spreads : [] };
}
