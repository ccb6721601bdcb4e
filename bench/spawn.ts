/**
 * Times a spawn on real Consul and Nomad until the workload runs. The baseline is the same job registered directly with
 * Nomad. It then sends many spawns, each to two sidecars at once, and counts duplicates. Three nodes run on this
 * machine, and each workload is a raw_exec `sleep`.
 */
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import {
  type LocalCluster,
  type LocalNode,
  startLocalCluster,
  withoutClusterVariables,
} from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import type { SidecarProcess } from "../src/dev/agents/sidecar-process.js";
import { type SpawnResponse, WorkloadClient } from "../src/features/pinned-workloads/api/workload-client.js";
import { metric } from "../test/harness/observe.js";
import { median, type Report, runBench } from "./report.js";

/** This shift avoids the ports of `hypercore dev` (shift 0) and of the tests (shift 5). */
const PORT_SHIFT = 14;
const SPAWN_TIMEOUT_MS = 120_000;
const SLEEP_IMAGE = "raw_exec:///bin/sleep?arg=600";

interface StartTimes {
  api: number[];
  command: number[];
  spawn: number[];
}

interface DuplicateTestResult {
  wholeMs: number;
  eachMs: number[];
  jobs: number;
  allocations: number;
  /**
   * This counts the request IDs whose two responses name different jobs or allocations, or whose workload did not run.
   */
  disagreed: number;
  /** The two sidecars made this many placement decisions together. */
  decisions: number;
}

class SpawnBench {
  readonly #clients: readonly WorkloadClient[];
  readonly #first: LocalNode;

  constructor(private readonly cluster: LocalCluster) {
    this.#first = cluster.nodes[0] as LocalNode;
    this.#clients = cluster.nodes.slice(0, 2).map(
      ({ sidecar }) =>
        new WorkloadClient(sidecar?.grpcAddr ?? "", {
          apiToken: readFileSync(sidecar?.apiTokenFile ?? "", "utf8").trim(),
        }),
    );
  }

  close(): void {
    for (const client of this.#clients) client.close();
  }

  /** Waits until both sidecars see all three nodes as candidates. */
  async ready(signal: AbortSignal): Promise<void> {
    for (const at of [0, 1]) {
      await waitFor(
        "three candidates",
        async () => {
          const { decision } = await this.#spawn(at, { dry_run: true });
          return (JSON.parse(Buffer.from(decision ?? []).toString()) as { order: unknown[] }).order.length === 3
            ? true
            : undefined;
        },
        { timeoutMs: 120_000, everyMs: 1_000, signal },
      );
    }
  }

  /** Times the three ways to start a job, in rotating order. An extra first round is a warm-up. */
  async timeStarts(rounds: number, signal: AbortSignal): Promise<StartTimes> {
    const timed: StartTimes = { api: [], command: [], spawn: [] };
    const ways = ["spawn", "api", "command"] as const;
    for (let round = 0; round <= rounds; round++) {
      const model = await this.#jobTemplate(`model-${String(round)}`);
      for (let turn = 0; turn < ways.length; turn++) {
        signal.throwIfAborted();
        const way = ways[(round + turn) % ways.length] as keyof StartTimes;
        const startedAt = performance.now();
        const id =
          way === "spawn"
            ? await this.#spawnUntilRunning(`timed-${String(round)}`)
            : await this.#runDirectly(way, { ...model, ID: `plain-${way}-${String(round)}` }, signal);
        if (round > 0) timed[way].push(performance.now() - startedAt);
        await this.#remove(id);
      }
    }
    return timed;
  }

  async countDuplicates(spawns: number, atOnce: number, signal: AbortSignal): Promise<DuplicateTestResult> {
    const before = await this.#decisions();
    const eachMs: number[] = [];
    let next = 0;
    let disagreed = 0;
    const startedAt = performance.now();
    await Promise.all(
      Array.from({ length: atOnce }, async () => {
        while (next < spawns) {
          signal.throwIfAborted();
          const request_id = `many-${String(next++)}`;
          const sentAt = performance.now();
          const [one, other] = await Promise.all([this.#spawn(0, { request_id }), this.#spawn(1, { request_id })]);
          eachMs.push(performance.now() - sentAt);
          if (one.id !== other.id || one.allocation_id !== other.allocation_id || one.status !== "running")
            disagreed += 1;
          await this.#clients[0]?.stop(one.id ?? "", SPAWN_TIMEOUT_MS);
        }
      }),
    );
    const wholeMs = performance.now() - startedAt;
    // The counts come from Nomad's own lists and not from the responses. The jobs of the earlier rounds were purged.
    const jobs = await this.#nomad<{ ID: string }[]>("/v1/jobs?prefix=ibrl-");
    const ids = new Set(jobs.map(({ ID }) => ID));
    const allocations = (await this.#nomad<{ JobID: string }[]>("/v1/allocations")).filter(({ JobID }) =>
      ids.has(JobID),
    );
    return {
      wholeMs,
      eachMs,
      disagreed,
      jobs: jobs.length,
      allocations: allocations.length,
      decisions: (await this.#decisions()) - before,
    };
  }

  #nomad<T>(path: string): Promise<T> {
    return this.#first.nomad?.getJson<T>(path) as Promise<T>;
  }

  #spawn(at: number, more: { request_id?: string; dry_run?: boolean }): Promise<SpawnResponse> {
    return (this.#clients[at] as WorkloadClient).spawn(
      { image_ref: SLEEP_IMAGE, cores: 1, memory: 10, ...more },
      SPAWN_TIMEOUT_MS,
    );
  }

  async #spawnUntilRunning(request_id: string): Promise<string> {
    const { id, status } = await this.#spawn(0, { request_id });
    if (status !== "running") throw new Error(`spawned, and ${status ?? "nothing"}`);
    return id ?? "";
  }

  /** Returns the job that a spawn registers, without the fields that Nomad's servers add. */
  async #jobTemplate(request_id: string): Promise<object> {
    const id = await this.#spawnUntilRunning(request_id);
    const {
      CreateIndex: _c,
      ModifyIndex: _m,
      JobModifyIndex: _j,
      Status: _s,
      SubmitTime: _t,
      Version: _v,
      ...job
    } = await this.#nomad<Record<string, unknown>>(`/v1/job/${id}`);
    await this.#remove(id);
    return job;
  }

  /** Registers the job directly with Nomad, and resolves when its allocation runs. */
  async #runDirectly(way: "api" | "command", job: { ID: string }, signal: AbortSignal): Promise<string> {
    if (way === "api") {
      const answer = await fetch(`${this.#first.nomad?.httpUrl ?? ""}/v1/jobs`, {
        method: "POST",
        body: JSON.stringify({ Job: job }),
        signal,
      });
      if (!answer.ok) throw new Error(await answer.text());
    } else {
      const file = join(this.cluster.folder, "plain.json");
      writeFileSync(file, JSON.stringify({ Job: job }));
      const env = { ...withoutClusterVariables(process.env), NOMAD_ADDR: this.#first.nomad?.httpUrl };
      await promisify(execFile)(this.cluster.nomadBinary?.path ?? "", ["job", "run", "-detach", "-json", file], {
        env,
        signal,
      });
    }
    for (let index = "0"; ;) {
      const answer = await fetch(
        `${this.#first.nomad?.httpUrl ?? ""}/v1/job/${job.ID}/allocations?index=${index}&wait=10s`,
        { signal },
      );
      index = answer.headers.get("x-nomad-index") ?? "0";
      if (((await answer.json()) as { ClientStatus: string }[]).some(({ ClientStatus }) => ClientStatus === "running"))
        return job.ID;
    }
  }

  /**
   * Stops and purges the job. It waits until the task has ended, so that the task does not slow the next measurement.
   */
  async #remove(id: string): Promise<void> {
    await this.#first.nomad?.request(`/v1/job/${id}`, { method: "DELETE" });
    await waitFor(
      `${id} ended`,
      async () =>
        (await this.#nomad<{ ClientStatus: string }[]>(`/v1/job/${id}/allocations`)).every(
          ({ ClientStatus }) => ClientStatus === "complete",
        )
          ? true
          : undefined,
      { timeoutMs: SPAWN_TIMEOUT_MS },
    );
    await this.#first.nomad?.request(`/v1/job/${id}?purge=true`, { method: "DELETE" });
  }

  async #decisions(): Promise<number> {
    const made = await Promise.all(
      this.cluster.nodes
        .slice(0, 2)
        .map(({ sidecar }) => metric(sidecar as SidecarProcess, "hypercore_ibrl_policy_evaluations_total")),
    );
    return made.reduce<number>((sum, count) => sum + (count ?? Number.NaN), 0);
  }
}

const perSecond = (count: number, ms: number): string => ((count / ms) * 1_000).toFixed(1);

function reportOf(
  { api, command, spawn }: StartTimes,
  many: DuplicateTestResult,
  spawns: number,
  atOnce: number,
): Report {
  const row = (what: string, timesMs: readonly number[]) => ({
    what,
    count: timesMs.length,
    medianMs: median(timesMs),
    minMs: Math.min(...timesMs),
    maxMs: Math.max(...timesMs),
    ratio: timesMs.length === api.length ? median(timesMs.map((ms, round) => ms / (api[round] as number))) : null,
  });
  const { jobs, allocations, disagreed, decisions, wholeMs } = many;
  return {
    title: "Spawn to running",
    method:
      `Method: rounds in turns on one cluster of three nodes on this machine, default timings: gRPC Spawn until it answers\n` +
      '"running"; the same job, with its constraint, registered by Nomad\'s API, until a blocking query has it running; and by the command\n' +
      `\`nomad job run -detach\`. The ratio is to the API of the same round. Then ${String(spawns)} spawns, ${String(atOnce)} at a time, each asked of two sidecars at\n` +
      `once under one request ID, and stopped when both answered: ${String(jobs)} jobs and ${String(allocations)} allocations in Nomad (the same number: no duplicate),\n` +
      `${String(disagreed)} of ${String(spawns)} whose two answers differ; ${String(decisions)} decisions in ${(wholeMs / 1_000).toFixed(0)} s, ${perSecond(decisions, wholeMs)} a second, and\n` +
      `${perSecond(spawns, wholeMs)} workloads a second started and stopped.`,
    columns: [
      { key: "what", heading: "What" },
      { key: "count", heading: "Times" },
      { key: "medianMs", heading: "Median ms" },
      { key: "minMs", heading: "Min" },
      { key: "maxMs", heading: "Max" },
      { key: "ratio", heading: "Ratio", digits: 2 },
    ],
    rows: [
      row("Nomad's API", api),
      row("nomad job run -detach", command),
      row("spawn", spawn),
      row(`spawn, asked twice, ${String(atOnce)} at a time`, many.eachMs),
    ],
  };
}

await runBench({ rounds: 9, spawns: 1_000, "at-once": 4 }, async ({ rounds, spawns, "at-once": atOnce }, signal) => {
  const progress = createProgress();
  const cluster = await startLocalCluster({
    nodes: 3,
    nomad: true,
    firstShift: PORT_SHIFT,
    folderPrefix: "hypercore-bench",
    env: process.env,
    progress,
    signal,
  });
  const bench = new SpawnBench(cluster);
  try {
    await bench.ready(signal);
    const timed = await bench.timeStarts(rounds, signal);
    progress.note(`${String(spawns)} spawns, ${String(atOnce)} at a time`);
    return reportOf(timed, await bench.countDuplicates(spawns, atOnce, signal), spawns, atOnce);
  } finally {
    bench.close();
    await cluster.stop();
  }
});
