/**
 * Measures whether `hypercore doctor` slows Consul's gossip: the time in which a refutation and a leave reach all
 * agents, in rounds that alternate between running the command and not.
 */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { median } from "../src/beacon/quality/statistics.js";
import { finished } from "../test/harness/built-cli.js";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { type Report, runBench } from "./report.js";

const DEFAULTS = { hosts: 20, rounds: 6 };
/** Each round freezes this many agents, and then stops them. */
const AGENTS_PER_ROUND = 3;
/** An event has ended before the next begins, because they would share the gossip's packets. */
const SETTLE_MS = 1_500;
/** An agent that misses all copies of a broadcast learns of it with its next full sync, in 30 s at most. */
const SPREAD_TIMEOUT_MS = 90_000;

interface Sample {
  event: "refutation" | "leave";
  withDoctor: boolean;
  ms: number;
  /** True if an agent has missed the leave, and has listed the node as failed until it learned of it. */
  isMissed?: boolean;
}

async function measure({ hosts, rounds }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  if (whyNoLab !== null) throw new Error(whyNoLab);
  if (hosts < 2 + AGENTS_PER_ROUND || rounds < 2) throw new RangeError("--hosts must be at least 5, and --rounds 2.");
  const lab = await Lab.start(0, { spare: hosts });
  const [, own, ...others] = lab.hosts as [Host, Host, ...Host[]];
  const samples: Sample[] = [];
  const settle = (): Promise<void> => sleep(SETTLE_MS, undefined, { signal });
  /** Returns the time at which each witness has first logged the event since `sinceMs`. A late leave is "forced". */
  async function loggedAtMs(event: string, about: Host, witnesses: Host[], sinceMs: number): Promise<number[]> {
    while (Date.now() - sinceMs < SPREAD_TIMEOUT_MS) {
      await sleep(500, undefined, { signal });
      const pattern = new RegExp(`(\\S+) \\[INFO\\].* EventMember${event}(?: \\(forced\\))?: ${about.name} `, "g");
      const times = witnesses.flatMap(({ agent }) => {
        const lines = [...logOf(agent).matchAll(pattern)];
        return lines.map(([, time = ""]) => Date.parse(time)).find((ms) => ms >= sinceMs) ?? [];
      });
      if (times.length === witnesses.length) return times;
    }
    throw new Error(`Not all agents have logged EventMember${event} for ${about.name}.`);
  }
  async function round(chosen: Host[], withDoctor: boolean): Promise<void> {
    const witnesses = lab.hosts.filter((host) => !chosen.includes(host));
    // The others declare a frozen agent failed, which it refutes when it continues.
    const frozenAtMs = Date.now();
    for (const { agent } of chosen) agent.pause();
    for (const host of chosen) await loggedAtMs("Failed", host, witnesses, frozenAtMs);
    for (const host of chosen) {
      await settle();
      const sinceMs = Date.now();
      host.agent.resume();
      const ms = Math.max(...(await loggedAtMs("Join", host, witnesses, sinceMs))) - sinceMs;
      samples.push({ event: "refutation", withDoctor, ms });
    }
    const stops: Promise<unknown>[] = [];
    for (const host of chosen) {
      await settle();
      const [logLengths, sinceMs] = [witnesses.map(({ agent }) => logOf(agent).length), Date.now()];
      stops.push(host.agent.stop());
      const ms = Math.max(...(await loggedAtMs("Leave", host, witnesses, sinceMs))) - sinceMs;
      const forced = `EventMemberLeave (forced): ${host.name} `;
      const isMissed = witnesses.some(({ agent }, i) => logOf(agent).includes(forced, logLengths[i]));
      samples.push({ event: "leave", withDoctor, ms, isMissed });
    }
    await Promise.all(stops);
  }
  async function start(started: readonly Host[]): Promise<void> {
    const sinceMs = Date.now();
    const witnesses = lab.hosts.filter((host) => !started.includes(host));
    await Promise.all(started.map(({ agent }) => agent.start().then(() => agent.waitReady({ signal }))));
    for (const host of started) await loggedAtMs("Join", host, witnesses, sinceMs);
  }
  try {
    await start(lab.hosts);
    await sleep(30_000, undefined, { signal });
    for (let number = 0; number < rounds; number += 1) {
      const first = number * AGENTS_PER_ROUND;
      const chosen = Array.from({ length: AGENTS_PER_ROUND }, (_, i) => others[(first + i) % others.length] as Host);
      const stopDoctor = number % 2 === 1 ? startDoctor(own) : undefined;
      await sleep(2 * SETTLE_MS, undefined, { signal });
      try {
        await round(chosen, stopDoctor !== undefined);
      } finally {
        await stopDoctor?.();
      }
      process.stderr.write(`${JSON.stringify(samples.slice(-2 * AGENTS_PER_ROUND))}\n`);
      await start(chosen);
    }
  } finally {
    await lab.end();
  }
  return {
    title: `Gossip while the doctor runs, ${String(hosts)} agents`,
    method:
      "Method: the time until the last agent logs that a failed agent is alive again, or that an agent has left.\n" +
      "Rounds with and without the doctor alternate. Agents gossip every 200 ms.",
    columns: [
      { key: "event", heading: "Event" },
      { key: "doctor", heading: "Doctor" },
      { key: "samples", heading: "Samples" },
      { key: "medianMs", heading: "Median ms" },
      { key: "maxMs", heading: "Maximum ms" },
      { key: "missed", heading: "Leaves missed by an agent" },
    ],
    rows: ["refutation", "leave"].flatMap((event) =>
      [false, true].map((withDoctor) => {
        const own = samples.filter((one) => one.event === event && one.withDoctor === withDoctor);
        const times = own.map(({ ms }) => ms);
        const missed = event === "leave" ? own.filter(({ isMissed }) => isMissed).length : null;
        const figures = { samples: times.length, medianMs: median(times) ?? null, maxMs: Math.max(...times) };
        return { event, doctor: withDoctor ? "yes" : "no", ...figures, missed };
      }),
    ),
  };
}

function logOf({ logFile }: Host["agent"]): string {
  return readFileSync(logFile, "utf8");
}

/** Returns the function that stops the command. That rejects unless the command has sent gossip pings. */
function startDoctor({ space, env, project, agent }: Host): () => Promise<void> {
  const flags = ["--for=10m", "--json", `--gossip-key-file=${join(agent.dataFolder, "serf/local.keyring")}`];
  const [program = "", ...args] = [...space.prefix, process.execPath, join(project, "bin/run.js"), "doctor", ...flags];
  const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "pipe"] });
  const ended = finished(child);
  return async () => {
    child.kill("SIGINT");
    const { stdout, stderr } = await ended;
    if (!/"gossipKey":\s*"accepted"/.test(stdout)) throw new Error(`The doctor has sent no pings: ${stdout}${stderr}`);
  };
}

await runBench(DEFAULTS, measure);
