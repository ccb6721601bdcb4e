/**
 * Measures a sidecar's first listing after its start, and the CPU time that an open page costs it. It uses a real
 * sidecar process, and one real Consul agent whose catalog and KV store have many nodes.
 */
import { spawn } from "node:child_process";
import { generateKeyPairSync, verify } from "node:crypto";
import { pinKey, SERVICE_NAME } from "../src/beacon/records/consul-documents.js";
import { startLocalCluster } from "../src/dev/local-cluster.js";
import { createProgress } from "../src/dev/progress.js";
import { RunFolder } from "../src/dev/run-folder.js";
import { startSidecars } from "../test/harness/some-sidecars.js";
import { makeNodes } from "./made-cluster.js";
import { clockTicksPerSecond, cpuTicks, memory } from "./proc.js";
import { median, runBench } from "./report.js";

const PORT_SHIFT = 14;
/** A sidecar gets this long to settle after its start, and its idle CPU time is then measured for as long. */
const IDLE_S = 15;

await runBench({ nodes: 1_000, runs: 3, seconds: 60 }, async (options, signal) => ({
  title: `The first answer of a sidecar, ${String(options.nodes)} nodes`,
  method:
    `Method: ${String(options.runs)} sidecars, each started on a new folder and asked for /list once. Medians.\n` +
    "The ratio is to one read of the catalog just before, and one bare call of node:crypto's verify for each node.\n" +
    "Verified: nodes that the answer has as pinned, the sidecar's own included.\n" +
    "Memory: the sidecar's RSS right after the answer, as a ratio to that of an idle `node -e`.\n" +
    `Page: until its first state is there, and what the sidecar takes in ${String(options.seconds)} s beyond what ` +
    "it took at rest,\nwhile all nodes write as often as real ones. Its ratio is that time in a minute to the same baseline.",
  columns: [
    { key: "records", heading: "Records" },
    { key: "ms", heading: "Answer ms" },
    { key: "ratio", heading: "Ratio", digits: 1 },
    { key: "verified", heading: "Verified" },
    { key: "memory", heading: "Memory", digits: 2 },
    { key: "pageMs", heading: "Page ms" },
    { key: "restPercent", heading: "At rest, % of a core", digits: 2 },
    { key: "pagePercent", heading: "Page, % more", digits: 2 },
    { key: "pageRatio", heading: "Page ratio", digits: 1 },
  ],
  rows: [await measure(options, false, signal), await measure(options, true, signal)],
}));

async function measure(
  { nodes, runs, seconds }: Record<"nodes" | "runs" | "seconds", number>,
  hasLinks: boolean,
  signal: AbortSignal,
) {
  const progress = createProgress();
  const cluster = await startLocalCluster({
    nodes: 1,
    sidecars: false,
    nomad: false,
    firstShift: PORT_SHIFT,
    folderPrefix: "hypercore-bench",
    env: process.env,
    progress,
    signal,
  });
  const folders: RunFolder[] = [];
  const bare = spawn(process.execPath, ["-e", "setInterval(()=>{},1e3)"], { stdio: "ignore" });
  let made: Awaited<ReturnType<typeof makeNodes>> | undefined;
  try {
    progress.note(`Writing ${String(nodes)} nodes to Consul`);
    const { consul, keepWriting } = (made = await makeNodes(cluster, nodes, hasLinks, signal));
    const newSidecar = async () => {
      await cluster.nodes[0]?.sidecar?.stop();
      await consul.kvDelete(pinKey("dc1", "node-1")); // The next sidecar has a new key.
      const home = RunFolder.create("hypercore-bench");
      folders.push(home);
      await startSidecars(cluster, [0], home);
      const sidecar = cluster.nodes[0]?.sidecar;
      if (!sidecar) throw new Error("no sidecar");
      return sidecar;
    };
    const answers: Record<"ms" | "bareMs" | "ratio" | "verified" | "memory", number>[] = [];
    for (let run = 0; run < runs; run += 1) {
      const sidecar = await newSidecar();
      const fromMs = performance.now();
      await consul.serviceInstances(SERVICE_NAME, { consistency: "stale", signal });
      const bareMs = performance.now() - fromMs + bareVerifyMs(nodes);
      const askedMs = performance.now();
      const text = await (await fetch(`http://${sidecar.httpAddr}/list`, { signal })).text();
      const ms = performance.now() - askedMs;
      const { states = [] } = (JSON.parse(text) as { response: { states?: { trust?: string }[] } }).response;
      answers.push({
        ms,
        bareMs,
        ratio: ms / bareMs,
        verified: states.filter(({ trust }) => trust === "pinned").length,
        memory: memory(sidecar.pid ?? 0).rssMb / memory(bare.pid ?? 0).rssMb,
      });
    }

    const { pid = 0, httpAddr } = await newSidecar();
    const percentIn = async (forS: number): Promise<number> => {
      const [fromMs, before] = [performance.now(), cpuTicks(pid)];
      await keepWriting(forS);
      return (100 * (cpuTicks(pid) - before)) / clockTicksPerSecond() / ((performance.now() - fromMs) / 1_000);
    };
    await keepWriting(IDLE_S);
    const restPercent = await percentIn(IDLE_S);
    const closing = new AbortController();
    const pageMs = await openPage(httpAddr, closing.signal);
    const pagePercent = (await percentIn(seconds)) - restPercent;
    closing.abort();
    return {
      records: hasLinks ? "with links" : "without links",
      ms: median(answers.map(({ ms }) => ms)),
      ratio: median(answers.map(({ ratio }) => ratio)),
      verified: Math.min(...answers.map(({ verified }) => verified)),
      memory: median(answers.map((one) => one.memory)),
      pageMs,
      restPercent,
      pagePercent,
      pageRatio: ((pagePercent / 100) * 60_000) / median(answers.map(({ bareMs }) => bareMs)),
    };
  } finally {
    bare.kill();
    made?.consul.close();
    await cluster.stop();
    for (const folder of folders) await folder.remove();
  }
}

/** Returns the milliseconds until the first state arrives. The stream is read until the signal aborts. */
async function openPage(address: string, signal: AbortSignal): Promise<number> {
  const fromMs = performance.now();
  const { body } = await fetch(`http://${address}/page/live`, { signal });
  return new Promise((resolve, reject) => {
    const read = async () => {
      for await (const part of (body ?? []) as AsyncIterable<Uint8Array>)
        if (part.includes(10)) resolve(performance.now() - fromMs); // A state is one line.
    };
    read().catch(reject);
  });
}

/** Returns the time that node:crypto takes to verify one signature for each node. */
function bareVerifyMs(nodes: number): number {
  const { publicKey } = generateKeyPairSync("ed25519");
  const fromMs = performance.now();
  for (let i = 0; i < nodes; i += 1) verify(null, Buffer.alloc(133), publicKey, Buffer.alloc(64));
  return performance.now() - fromMs;
}
