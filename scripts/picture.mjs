// `node scripts/picture.mjs [page] [placement]` takes the screenshots in docs/pictures, each from a real local cluster.
// It needs Chromium in PATH, and takes about four minutes for each picture.
import "./node-version.mjs";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { join, relative } from "node:path";
import { createInterface } from "node:readline";
import { root } from "./children.mjs";
import { setup } from "./setup.mjs";

const SCENES = { page: showFault, placement: showMove };
const NODES = 5;
const LINKS = (NODES * (NODES - 1)) / 2;
const FAULT = "large-packets";
const FAULTY_NODE = "node-3";
const VIEWPORT = { width: 1_280, height: 800 };
/** The picture ends below the link matrix, so that it leaves room for the commands on README's first screen. */
const CLIP = { x: 0, y: 0, width: VIEWPORT.width, height: 538 };
/** The first scan after the fault can be two minutes away, and a busy machine also delays the moves. */
const STATUS_TIMEOUT_MS = 600_000;
/** About the width of README's column, so that the text keeps its size there. */
const PLACEMENT_VIEWPORT = { width: 1_140, height: 1_000 };
const MARGIN_PX = 14;

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SCENES);
if (!names.every((name) => Object.hasOwn(SCENES, name))) {
  console.error(`The pictures are: ${Object.keys(SCENES).join(", ")}.`);
  process.exit(2);
}
if (!(await setup({ tests: true }))) process.exit(1);
const { launchBrowser } = await import(join(root, "build/test/harness/browser.js"));

const children = [];
// Subpixel antialiasing would give the text coloured edges and make the file larger.
const browser = await launchBrowser("--disable-lcd-text");
try {
  for (const name of names) {
    const path = join(root, `docs/pictures/${name}.png`);
    await SCENES[name](path).finally(stopChildren);
    console.log(`Wrote ${relative(process.cwd(), path)}`);
  }
} finally {
  await browser.close();
}

/** Gives one node a fault, and waits until the web UI names that node. */
async function showFault(path) {
  const { url, directory } = await startCluster(`--nodes=${NODES}`, "--no-nomad");
  const page = await browser.newPage({ viewport: VIEWPORT });
  await page.goto(url);
  await waitForStatus(page, `All ${LINKS} links are good`);
  startDev("--fault", FAULT, join(directory, FAULTY_NODE));
  await waitForStatus(page, `${NODES - 1} of ${LINKS} links are bad, all with ${FAULTY_NODE} at one end`);
  // On a busy machine, the header first blames the links, or has a second problem.
  await waitForStatus(page, new RegExp(`^(?!.*Also:).*${FAULTY_NODE} drops large packets`, "s"));
  await page.screenshot({ path, clip: CLIP });
}

/** Fails the database over, and waits until an allocation is on its way. */
async function showMove(path) {
  const { url, directory } = await startCluster("--zones");
  const page = await browser.newPage({ viewport: PLACEMENT_VIEWPORT, deviceScaleFactor: 2 });
  await page.goto(new URL("#placement", url).href);
  for (const job of ["near-database", "rebalanced"])
    execFileSync(join(directory, "nomad"), ["job", "run", join(root, `nomad/${job}.nomad.hcl`)]);
  await waitForStatus(page, "2 of 3 allocations run beside", ".placement");
  startDev("--failover", directory);
  await waitForStatus(page, /in zone-b\. One allocation is moving.*moving to.*failover/, ".placement");
  const [tabs, moves] = await Promise.all([".tabs", ".moves"].map((part) => page.locator(part).boundingBox()));
  const height = moves.y + moves.height + MARGIN_PX - tabs.y;
  await page.screenshot({ path, clip: { x: 0, y: tabs.y + 1, width: PLACEMENT_VIEWPORT.width, height } });
}

async function stopChildren() {
  for (const child of children.splice(0).reverse()) if (child.kill("SIGINT")) await once(child, "exit");
}

function startDev(...args) {
  const child = spawn(process.execPath, [join(root, "bin/run.js"), "dev", ...args], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  return child;
}

/** Resolves with the web UI's URL and the cluster's directory, once the cluster is ready. */
async function startCluster(...args) {
  let url, directory;
  for await (const line of createInterface({ input: startDev(...args).stdout })) {
    url ??= /^Web UI: +(\S+)/.exec(line)?.[1];
    directory ??= /^Logs and state: +(.+)/.exec(line)?.[1];
    if (!line.includes("Ctrl-C stops the cluster")) continue;
    console.error(`Web UI: ${url}`);
    return { url, directory };
  }
  throw new Error("The local cluster did not start.");
}

async function waitForStatus(page, text, part = "header") {
  console.error(`Waiting for "${text}" …`);
  await page.locator(part, { hasText: text }).waitFor({ timeout: STATUS_TIMEOUT_MS });
}
