/**
 * Counts false alarms. Clusters are started repeatedly while all cores are busy, and their web UI is polled from its
 * first response on. Workloads are then placed on the last cluster, and alarms during that time count too.
 *
 * To measure an idle hour, use `--starts 1 --seconds 3600 --placements 0 --busy 0`.
 */
import { spawn } from "node:child_process";
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { type StatusLine, statusLineOf } from "../src/cli/views/nodes/status-line.js";
import { childController } from "../src/runtime/child-signal.js";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { pageOf } from "../test/harness/lab-outputs.js";
import { type Report, runBench } from "./report.js";

const POLL_INTERVAL_MS = 2_000;
const SPAWN_CONCURRENCY = 8;
const SPAWN_ARGS = ["cluster", "spawn", "--image-ref=raw_exec:///bin/sleep?arg=600", "--cpu=0.05", "--mem=16"];

async function measure(
  { starts, seconds, placements, busy: loops }: Record<"starts" | "seconds" | "placements" | "busy", number>,
  signal: AbortSignal,
): Promise<Report> {
  if (whyNoLab !== null) throw new Error(whyNoLab);
  const busy = Array.from({ length: loops }, () => spawn(process.execPath, ["-e", "for (;;);"]));
  const rows: Report["rows"][number][] = [];
  try {
    for (let start = 1; start <= starts; start += 1) {
      const isLast = start === starts;
      const lab = await Lab.start(5, { nomad: isLast && placements > 0 ? 5 : 0 });
      try {
        const looks = new AlarmCounter(lab.hosts.slice(0, 2), signal);
        await sleep(seconds * 1_000, undefined, { signal });
        rows.push({ what: `start ${String(start)}`, ...looks.takeCounts() });
        if (isLast) await place(lab.hosts, placements);
        if (isLast) rows.push({ what: `${String(placements)} placements`, ...looks.takeCounts() });
        await looks.end();
      } finally {
        await lab.end();
      }
      process.stderr.write(`${JSON.stringify(rows.at(-1))}\n`);
    }
  } finally {
    for (const each of busy) each.kill();
  }
  return {
    title: "False alarms",
    method: `Method: five hosts with an address, a Consul agent and a sidecar each, beside ${String(loops)} busy loops; the page of two of them, looked at every two seconds.`,
    columns: [
      { key: "what", heading: "While" },
      { key: "looks", heading: "Looks" },
      { key: "alarms", heading: "Alarms" },
      { key: "degraded", heading: "Degraded" },
      { key: "said", heading: "They said" },
    ],
    rows,
  };
}

/** Each workload is stopped at once, so that the nodes always have free capacity. */
async function place(hosts: readonly Host[], placements: number): Promise<void> {
  const placer = hosts[0] as Host;
  const next = Array.from({ length: placements }).values();
  const placeNext = async (): Promise<void> => {
    for (const _ of next) {
      const { id } = await placer.json<{ id: string }>(...SPAWN_ARGS);
      await placer.run("cluster", "stop", id);
    }
  };
  await Promise.all(Array.from({ length: SPAWN_CONCURRENCY }, placeNext));
}

/** Polls the web UI of these hosts and collects its findings, until `end()` is called. */
class AlarmCounter {
  readonly #closing: AbortController;
  readonly #ended: Promise<unknown>;
  #polls = 0;
  readonly #findings: StatusLine[] = [];

  constructor(hosts: readonly Host[], signal: AbortSignal) {
    this.#closing = childController(signal);
    this.#ended = Promise.all(hosts.map((host) => this.#poll(host, this.#closing.signal)));
  }

  /** Returns the counts since the last call, and resets them. */
  takeCounts(): { looks: number; alarms: number; degraded: number; said: string } {
    const [looks, found] = [this.#polls, this.#findings.splice(0)];
    this.#polls = 0;
    const alarms = found.filter(({ look }) => look === "bad").length;
    const said = [...new Set(found.map(({ suspect }) => suspect))].join(" ");
    return { looks, alarms, degraded: found.length - alarms, said };
  }

  async end(): Promise<void> {
    this.#closing.abort();
    await this.#ended;
  }

  async #poll(host: Host, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const { verdict, atMs } = await pageOf(host);
      this.#polls += 1;
      if (verdict.isBad || verdict.level === "degraded") this.#findings.push(statusLineOf(verdict, atMs));
      await sleep(POLL_INTERVAL_MS, undefined, { signal }).catch(() => {});
    }
  }
}

await runBench({ starts: 10, seconds: 90, placements: 200, busy: availableParallelism() }, measure);
