/**
 * Plays jobs' histories side by side on a real server of Nomad 1.11.3, and lets that server judge IBRL's holds. In each
 * round, every job has one event. When Nomad has come to rest, every client that is not held gets a new rank. Whatever
 * then stops or starts would not have done so without that write.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connectNomad } from "../../../src/agents/nomad/connect.js";
import { type NomadSettings, nomadSettingsFrom } from "../../../src/agents/nomad/settings.js";
import { hasFailed, heldIds, holdsOn, type StuckJob } from "../../../src/agents/nomad/steering/stuck-job.js";
import { forEachConcurrently } from "../../../src/base/for-each-concurrently.js";
import type { JobHistory } from "./generate.js";
import type { Allocation } from "./imitated-client.js";
import { type NomadApi, withLoneServer } from "./lone-server.js";
import { PlayedJob } from "./played-job.js";

export interface Findings {
  writes: number;
  /** The first harmful write of each history that has one. That history ends there. */
  harms: Map<string, string>;
  /** The jobs whose updates all succeeded, but which still held their clients after two minutes. */
  needlessHolds: Map<string, string>;
  /** The jobs whose updates all succeeded, but which IBRL advised reverting or repairing, if only for a moment. */
  needlessReverts: Map<string, string>;
}

type Connect = (
  settings: NomadSettings,
  options: { timeoutMs: number; nowMs: () => number },
) => { stuckJobs: () => Promise<StuckJob[]> };

/** `nomad system gc` concerns all jobs, so it runs in every third round. */
const ROUNDS_PER_COLLECTION = 3;
const LONGEST_HOLD_MS = 120_000;
const POLL_MS = 100;
/** Nomad's drainer collects its changes for a second, and the deployment watcher for a quarter of one. */
const QUIET_POLLS = 20;
const MAX_CONCURRENT_JOBS = 32;

/** Pass the `connectNomad` of a release to test that one. */
export function playHistories(
  histories: readonly JobHistory[],
  connect: Connect = connectNomad,
  signal?: AbortSignal,
): Promise<Findings> {
  return withLoneServer((server) => {
    const jobs = histories.map((history) => new PlayedJob(history, server));
    const clock = { aheadMs: 0 };
    const settings = nomadSettingsFrom({ NOMAD_ADDR: server.url });
    const { stuckJobs } = connect(settings, { timeoutMs: 60_000, nowMs: () => Date.now() + clock.aheadMs });
    const stuckJobsAfter = (aheadMs: number) => {
      clock.aheadMs = aheadMs;
      return stuckJobs();
    };
    return new Trial(server.api, jobs, stuckJobsAfter, signal).run();
  });
}

class Trial {
  readonly #findings: Findings = { writes: 0, harms: new Map(), needlessHolds: new Map(), needlessReverts: new Map() };
  #round = 0;

  constructor(
    private readonly api: NomadApi,
    private jobs: readonly PlayedJob[],
    /** Runs IBRL's check as if this much time had passed. */
    private readonly stuckJobsAfter: (aheadMs: number) => Promise<StuckJob[]>,
    private readonly signal: AbortSignal | undefined,
  ) {}

  async run(): Promise<Findings> {
    const rounds = Math.max(ROUNDS_PER_COLLECTION, ...this.jobs.map(({ history }) => history.events.length));
    await this.#forEachJob((job) => job.start());
    await this.#settle();
    for (this.#round = 1; this.#round <= rounds; this.#round++) {
      await this.#applyEvents();
      await this.#settle();
      if (this.#round % ROUNDS_PER_COLLECTION === 0) {
        await this.api("system/gc", {});
        await this.#settle();
      }
      await this.#check(0);
      await this.#write(await this.#check(LONGEST_HOLD_MS));
    }
    return this.#findings;
  }

  /**
   * The scheduler is paused meanwhile, so that one check falls between each submission and its evaluation. Nomad 1.11.3
   * rarely panics at such a pause ("send on closed channel" in GenericNotifier), and the test then fails with ECONNRESET.
   */
  async #applyEvents(): Promise<void> {
    const pause = (PauseEvalBroker: boolean) => this.api("operator/scheduler/configuration", { PauseEvalBroker });
    await pause(true);
    await this.#forEachJob(async (job) => {
      const event = job.history.events[this.#round - 1];
      if (event !== undefined) await job.apply(event);
    });
    await this.#check(0);
    await pause(false);
  }

  async #check(aheadMs: number): Promise<StuckJob[]> {
    const stuck = await this.stuckJobsAfter(aheadMs);
    const { needlessHolds, needlessReverts } = this.#findings;
    for (const { jobId, ...verdict } of stuck) {
      const job = this.jobs.find(({ id }) => id === jobId);
      if (!job?.haveAllUpdatesSucceeded) continue;
      if (hasFailed(verdict)) needlessReverts.set(jobId, this.#describe(job, "is to be reverted or repaired"));
      if (aheadMs > 0 && !job.isOutcomeOpen) needlessHolds.set(jobId, this.#describe(job, "holds its clients"));
    }
    return stuck;
  }

  async #write(stuck: readonly StuckJob[]): Promise<void> {
    const { harms } = this.#findings;
    await this.#forEachJob(async ({ clients }) => {
      const held = heldIds(holdsOn(clients, stuck));
      for (const client of clients.filter(({ id }) => !held.has(id))) {
        await client.writeRank();
        this.#findings.writes += 1;
      }
    });
    while (await this.#isScheduling()) await sleep(POLL_MS);
    await this.#forEachJob(async (job) => {
      const harm = await job.harmSince(job.allocations);
      if (harm !== undefined) harms.set(job.id, this.#describe(job, `a write ${harm}`));
    });
    this.jobs = this.jobs.filter(({ id }) => !harms.has(id));
    await this.#tendAllocations();
  }

  /** Lets the clients and Nomad react to each other until Nomad has written nothing for a while. */
  async #settle(): Promise<void> {
    let lastIndex: string | undefined;
    for (let quietPolls = 0; quietPolls < QUIET_POLLS; quietPolls++) {
      type Agent = { stats: { raft: { last_log_index: string } } };
      const index = (await this.api<Agent>("agent/self")).stats.raft.last_log_index;
      if (index !== lastIndex || (await this.#isScheduling())) {
        quietPolls = 0;
        lastIndex = index;
        await this.#tendAllocations();
      }
      await sleep(POLL_MS, undefined, { signal: this.signal });
    }
  }

  async #tendAllocations(): Promise<void> {
    const allocations = await this.api<Allocation[]>("allocations?task_states=false");
    await this.#forEachJob((job) => job.tend(allocations));
  }

  /** An evaluation that waits for a later time does not count. */
  async #isScheduling(): Promise<boolean> {
    const pending = await this.api<{ WaitUntil: string }[]>("evaluations?status=pending");
    return pending.some(({ WaitUntil }) => !(Date.parse(WaitUntil) > Date.now() + LONGEST_HOLD_MS));
  }

  async #forEachJob(act: (job: PlayedJob) => Promise<void>): Promise<void> {
    await forEachConcurrently(this.jobs, MAX_CONCURRENT_JOBS, act);
  }

  #describe({ history: { shape, first, events } }: PlayedJob, finding: string): string {
    return `${finding}, after ${JSON.stringify(events.slice(0, this.#round))} of ${JSON.stringify({ ...shape, first })}`;
  }
}
