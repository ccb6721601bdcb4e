/**
 * Measures the web UI in Chromium: its size, its paint time and scroll rate with up to 1,000 nodes, and the CPU time
 * that an open page costs its sidecar.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { projectRoot } from "../src/runtime/project-root.js";
import { launchBrowser } from "../test/harness/browser.js";
import { servePage } from "../test/harness/shown-cluster.js";
import { median, type Report, runBench } from "./report.js";

/** While their cost is measured, state updates are sent this many times as often as usual. */
const UPDATE_SPEEDUP = 10;
const MEASURED_UPDATES = 12;
const PAGE_DIRECTORY = join(projectRoot(), "dist/page");

await runBench({ rounds: 5 }, async ({ rounds }, signal): Promise<Report> => {
  const browser = await launchBrowser();
  const rows: Report["rows"][number][] = [];
  try {
    const files = readdirSync(PAGE_DIRECTORY, { recursive: true, withFileTypes: true }).filter((entry) =>
      entry.isFile(),
    );
    const compressed = files.reduce(
      (sum, { parentPath, name }) => sum + gzipSync(readFileSync(join(parentPath, name)), { level: 9 }).length,
      0,
    );
    for (const size of [10, 100, 1_000]) {
      signal.throwIfAborted();
      const { url, live, close } = await servePage({ hosts: size });
      const state = await live.state();
      const [firsts, paints, frames] = [[] as number[], [] as number[], [] as number[]];
      for (let round = 0; round < rounds; round++) {
        const page = await browser.newPage();
        await page.goto(url);
        await page.locator("[role=tabpanel] tbody tr").first().waitFor();
        // This time runs from the request to the frame that shows the verdict.
        paints.push(
          await page.evaluate<number>(
            "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(performance.now()))))",
          ),
        );
        firsts.push(await page.evaluate<number>("performance.getEntriesByName('first-contentful-paint')[0].startTime"));
        frames.push(
          await page.evaluate<number>(`new Promise((done) => {
          let frames = 0; const began = performance.now();
          const step = () => { scrollBy(0, 40); frames += 1; performance.now() - began < 1000 ? requestAnimationFrame(step) : done(frames); };
          requestAnimationFrame(step);
        })`),
        );
        await page.close();
      }
      await close();
      const cost = await costOf(size, browser);
      rows.push({
        nodes: size,
        links: state.links.length,
        kb: compressed / 1_000,
        firstMs: median(firsts),
        paintMs: median(paints),
        paintRatio: median(paints) / Number(rows[0]?.["paintMs"] ?? median(paints)),
        fps: median(frames),
        stateKb: JSON.stringify(state).length / 1_000,
        ...cost,
        stateRatio: cost.stateMs / stringifyMs(state),
      });
    }
  } finally {
    await browser.close();
  }
  return {
    title: "The page",
    method:
      `Method: Chromium on this machine, ${String(rounds)} times each. Whole page: from opening until the verdict, the map and ` +
      "the first 50 nodes are drawn. Frames: while it scrolls for a second; 60 is all that a screen shows.\n" +
      "State: what the sidecar makes and sends, at most every 2 s, or every 15 ms for each node. Its processor time, and in " +
      "percent of a core as long as the page is open.",
    columns: [
      { key: "nodes", heading: "Nodes" },
      { key: "links", heading: "Links" },
      { key: "kb", heading: "All files, gzip kB", digits: 1 },
      { key: "firstMs", heading: "First paint ms" },
      { key: "paintMs", heading: "Whole page ms" },
      { key: "paintRatio", heading: "× 10 nodes", digits: 1 },
      { key: "fps", heading: "Frames a second" },
      { key: "stateKb", heading: "State kB" },
      { key: "stateMs", heading: "State ms", digits: 1 },
      { key: "stateRatio", heading: "× JSON.stringify", digits: 1 },
      { key: "percent", heading: "% of a core", digits: 2 },
    ],
    rows,
  };
});

/** Returns the CPU cost of state updates in this process, which serves the page as a sidecar does. */
async function costOf(hosts: number, browser: Browser): Promise<{ stateMs: number; percent: number }> {
  const { url, live, states, close } = await servePage({ hosts }, UPDATE_SPEEDUP);
  const page = await browser.newPage();
  await page.goto(url);
  const until = async (count: number) => {
    while (states() < count) await sleep(20);
  };
  await until(2);
  const [from, before] = [process.cpuUsage(), states()];
  await until(before + MEASURED_UPDATES);
  const { user, system } = process.cpuUsage(from);
  await page.close();
  await close();
  const stateMs = (user + system) / 1_000 / MEASURED_UPDATES;
  return { stateMs, percent: (100 * stateMs) / live.refreshIntervalMs };
}

/** Returns the CPU time of only serializing the state. */
function stringifyMs(state: object): number {
  const from = process.cpuUsage();
  for (let i = 0; i < MEASURED_UPDATES; i++) JSON.stringify(state);
  const { user, system } = process.cpuUsage(from);
  return (user + system) / 1_000 / MEASURED_UPDATES;
}
