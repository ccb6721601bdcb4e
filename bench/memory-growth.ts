/**
 * Shows which part of an idle sidecar's memory grows over hours. The sidecars have the settings and the memory limit of
 * `hypercore install`, and differ only in when V8 optimizes a function.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { HeapSpaceInfo } from "node:v8";
import { testRunFolder } from "../test/harness/cluster.js";
import { removeGroups } from "../test/harness/control-groups.js";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { INSTALLED_ENV, limitMemory, MEMORY_LIMITS_MIB } from "./nomad-load/daemon.js";
import { clockTicksPerSecond, cpuTicks, mallocHeapMb, privateMb } from "./proc.js";
import { type Report, runBench } from "./report.js";

/** By default, V8 gives a function to Maglev after about 400 calls, and to TurboFan after 3,000. */
const VARIANTS = [
  // The first host has the Consul server, and its sidecar usually records the incidents.
  { name: "shipped, on the server", v8Flags: "" },
  { name: "shipped", v8Flags: "" },
  { name: "no TurboFan", v8Flags: "--no-turbofan" },
  { name: "no optimizers", v8Flags: "--no-turbofan --no-maglev" },
  { name: "optimized 50 × sooner", v8Flags: "--invocation-count-for-maglev=8 --invocation-count-for-turbofan=60" },
];
/** A sidecar collects its garbage at this interval, so the lowest of an interval's samples is near the live size. */
const INTERVAL_MINUTES = 10;
const SAMPLES_PER_INTERVAL = 60;
const DEFAULTS = { minutes: 150 };

async function measure({ minutes }: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  if (whyNoLab !== null) throw new Error(whyNoLab);
  const folder = testRunFolder();
  const library = join(folder.path, "malloc-log.so");
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, join(import.meta.dirname, "memory-growth/malloc-log.c")]);
  const groupOf = ({ name }: Host) => `${basename(folder.path)}-${name}`;
  const before = (host: Host): void => {
    const members = limitMemory(groupOf(host), MEMORY_LIMITS_MIB.sidecar);
    const flags = `${variantOf(host).v8Flags} --import "${join(import.meta.dirname, "memory-growth/heap-log.js")}"`;
    Object.assign(host.env, INSTALLED_ENV, { MEMORY_LOG: join(folder.path, host.name) });
    host.launcher = ["sh", "-c", `echo $$ > "${members}" && LD_PRELOAD="${library}" exec "$0" ${flags} "$@"`];
  };
  const lab = await Lab.start(VARIANTS.length, { folder, before });
  const rows = [];
  try {
    for (let minute = INTERVAL_MINUTES; minute <= minutes; minute += INTERVAL_MINUTES) {
      await sleep(INTERVAL_MINUTES * 60_000, undefined, { signal });
      const latest = lab.hosts.map((host) => ({ variant: variantOf(host).name, minute, ...sample(host) }));
      for (const row of latest) console.error(JSON.stringify(row));
      rows.push(...latest);
    }
  } finally {
    await lab.end();
    for (const host of lab.hosts) await removeGroups(groupOf(host));
  }
  return {
    title: "An idle sidecar's memory over time, in MB",
    method:
      "Method: code, data and malloc's bytes in use are the lowest of the last ten minutes. The others are resident.",
    columns: Object.keys(rows[0] ?? {}).map((key) => ({ key, heading: key, digits: key === "minute" ? 0 : 1 })),
    rows: rows.sort((a, b) => a.variant.localeCompare(b.variant)),
  };
}

const variantOf = (host: Host) => VARIANTS[host.number - 1]!;

function sample({ sidecar, env }: Host) {
  const { pid } = sidecar;
  if (pid === undefined) throw new Error(`${sidecar.name} has ended:\n${sidecar.tail(5)}`);
  const logOf = (part: string) =>
    readFileSync(`${env["MEMORY_LOG"]}.${part}`, "utf8").trim().split("\n").slice(-SAMPLES_PER_INTERVAL);
  return {
    cpuSeconds: cpuTicks(pid) / clockTicksPerSecond(),
    privateMb: privateMb(pid),
    ...heapOf("main", logOf("main")),
    ...heapOf("prober", logOf("prober")),
    mallocHeapMb: mallocHeapMb(pid),
    mallocUsedMb: Math.min(...logOf("malloc").map(Number)) / 1e6,
  };
}

/** V8's trusted spaces hold bytecode, and the data for leaving optimized code. */
function heapOf(thread: string, log: readonly string[]): Record<string, number> {
  const samples = log.map((line) => JSON.parse(line) as HeapSpaceInfo[]);
  const totalsMb = (names: RegExp, field: "space_used_size" | "physical_space_size") =>
    samples.map((spaces) => spaces.reduce((sum, one) => sum + (names.test(one.space_name) ? one[field] : 0), 0) / 1e6);
  return {
    [`${thread}HeapMb`]: Math.max(...totalsMb(/./, "physical_space_size")),
    [`${thread}CodeMb`]: Math.min(...totalsMb(/^(code|trusted)/, "space_used_size")),
    [`${thread}DataMb`]: Math.min(...totalsMb(/^(old|large)/, "space_used_size")),
  };
}

await runBench(DEFAULTS, measure);
