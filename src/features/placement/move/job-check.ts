/**
 * What the placement leader must know of a workload to judge it by move-rules.ts: what Consul says of its node, Nomad of
 * its client and of its program, and the policies of both.
 */
import { type JobMeta, type Placed, readMeta } from "../../../agents/nomad/job-meta.js";
import type { JobAllocation, NomadJob } from "../../../agents/nomad/api.js";
import type { Budget, Parts } from "../parts.js";
import { lastEnd } from "../workload-status.js";
import { ClientDisconnects } from "./client-disconnects.js";
import { type NodeLife, type MoveDecision, decideMove } from "./move-rules.js";
import type { LeaderLock } from "./leader-lock.js";
import type { PolicyWatch } from "./policy-watch.js";

/** A job that was placed by IBRL. */
export interface PlacedJob {
  id: string;
  meta: JobMeta & { placed: Placed };
  /** Of the job's present version, newest first. */
  allocations: readonly JobAllocation[];
}

/** It should leave its node, now or later. */
export interface Leaving extends PlacedJob {
  verdict: Exclude<MoveDecision, { state: "fine" }>;
  /** Its node has another Nomad client than before. */
  isReplaced: boolean;
}

/** What the parts of the placement leader use. */
export interface LeaderDeps extends Parts {
  policies: PolicyWatch;
  lock: LeaderLock;
}

/** How often the nodes' Nomad clients are read, while a workload is lost on a node that is alive. */
const CLIENTS_MS = 10_000;

/** Undefined for a job of others, and for one that was stopped. */
export function placedJob(
  { id, stopped, meta: written }: NomadJob,
  allocations: readonly JobAllocation[],
): PlacedJob | undefined {
  const meta = stopped ? undefined : readMeta(written);
  return meta?.placed === undefined ? undefined : { id, meta: { ...meta, placed: meta.placed }, allocations };
}

export class JobChecks {
  readonly disconnects: ClientDisconnects;
  /** By job: what was logged last of each kind, so that it is logged once. */
  readonly #logged = new Map<string, Partial<Record<string, string>>>();
  /** By job: batch programs that failed after a move, and whether they ran at all. */
  readonly #ran = new Map<string, { allocation: string; hasRun: boolean }>();
  /** The nodes' Nomad clients, by Consul node name. */
  #clients: { atMs: number; byNode: ReadonlyMap<string, string> } = { atMs: -Infinity, byNode: new Map() };

  constructor(
    private readonly deps: LeaderDeps,
    private readonly lifeOf: (node: string) => NodeLife,
  ) {
    this.disconnects = new ClientDisconnects(deps);
  }

  /** Undefined: it can stay where it is. */
  async check(job: PlacedJob, budget: Budget): Promise<Leaving | undefined> {
    const { policies, clock, logger } = this.deps;
    const { id, meta, allocations } = job;
    const { placed, source, policy } = meta;
    const consul = this.lifeOf(placed.node);
    const [newest] = allocations;
    const disconnect =
      consul === "alive" || newest === undefined ? undefined : await this.disconnects.of(newest.nodeId, budget);
    const isReplaced =
      consul === "alive" && newest?.clientStatus === "lost" && (await this.#isReplaced(placed.node, newest.nodeId));
    const batch = meta.batch
      ? { hasRun: newest !== undefined && (await this.#hasRun(id, placed, newest, budget)) }
      : undefined;
    const { breaks, gains } = policies.of(policy) ?? {};
    const better = gains?.of(placed.node);
    if (better?.rebalance.dryRun === true && this.isNew(id, "dry run", `${placed.node} ${better.to}`)) {
      const { to, gain, savingUsd, heldForMs } = better;
      logger.info(
        { job: id, from: placed.node, to, gain, savingUsd, heldForMs },
        "dry run: a rebalance would move this workload",
      );
    }
    const verdict = decideMove({
      placed,
      allowOverlap: source.allowOverlap,
      batch,
      allocations,
      consul,
      isReplaced,
      breaksPolicy: breaks?.of(placed.node) !== undefined,
      betterAfterMs: better?.rebalance.dryRun === false ? better.rebalance.cooldownMs : undefined,
      disconnect,
      nowMs: clock.nowMs(),
    });
    return verdict.state === "fine" ? undefined : { ...job, verdict, isReplaced };
  }

  isNew(job: string, kind: string, text: string): boolean {
    const logged = this.#logged.get(job);
    if (logged?.[kind] === text) return false;
    this.#logged.set(job, { ...logged, [kind]: text });
    return true;
  }

  keepOnly(jobs: ReadonlySet<string>): void {
    for (const known of [this.#logged, this.#ran]) for (const id of known.keys()) if (!jobs.has(id)) known.delete(id);
  }

  forget(): void {
    this.keepOnly(new Set());
    this.disconnects.forget();
  }

  /**
   * Whether a batch program ran there, and ended. After a move it can also have failed to start, which only its tasks
   * tell.
   */
  async #hasRun(
    job: string,
    { moves }: Placed,
    { id, clientStatus, desiredStatus }: JobAllocation,
    budget: Budget,
  ): Promise<boolean> {
    if (desiredStatus !== "run" || (clientStatus !== "complete" && clientStatus !== "failed")) return false;
    if (clientStatus === "complete" || moves === 0) return true;
    const known = this.#ran.get(job);
    if (known?.allocation === id) return known.hasRun;
    const { value: allocations } = await this.deps.nomad.jobAllocations(job, budget); // the list of all allocations has no tasks
    const hasRun = allocations.some((one) => one.id === id && lastEnd(one)?.exitCode !== undefined);
    this.#ran.set(job, { allocation: id, hasRun });
    return hasRun;
  }

  /**
   * A job is pinned to a client's ID. If the node has a new client, as after a loss of its data, Nomad cannot start the
   * job there.
   */
  async #isReplaced(node: string, nodeId: string): Promise<boolean> {
    const { clock, selection } = this.deps;
    if (clock.monoMs() - this.#clients.atMs > CLIENTS_MS)
      this.#clients = { atMs: clock.monoMs(), byNode: await selection.clients() };
    return (this.#clients.byNode.get(node) ?? nodeId) !== nodeId;
  }
}
