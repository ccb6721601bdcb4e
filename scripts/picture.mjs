// `node scripts/picture.mjs` makes docs/pictures/page.png, the screenshot of the web UI in README.md. It starts a real
// local cluster, gives one node a fault, and waits until the web UI names that node. It needs Chromium in PATH, and
// takes about three minutes.
import "./node-version.mjs";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join, relative } from "node:path";
import { createInterface } from "node:readline";
import { root } from "./children.mjs";
import { setup } from "./setup.mjs";

const PICTURE = join(root, "docs/pictures/page.png");
const NODES = 5;
const LINKS = (NODES * (NODES - 1)) / 2;
const FAULT = "large-packets";
const FAULTY_NODE = "node-3";
const VIEWPORT = { width: 1_280, height: 800 };
/** The picture ends below the link matrix, so that it leaves room for the commands on README's first screen. */
const CLIP = { x: 0, y: 0, width: VIEWPORT.width, height: 524 };
/** The first scan after the fault can be two minutes away, and all four peers must confirm it. */
const STATUS_TIMEOUT_MS = 300_000;

if (!(await setup({ tests: true }))) process.exit(1);
const { launchBrowser } = await import(join(root, "build/test/harness/browser.js"));

const children = [];
// Subpixel antialiasing would give the text coloured edges and make the file larger.
const browser = await launchBrowser("--disable-lcd-text");
try {
  const { url, directory } = await startCluster();
  const page = await browser.newPage({ viewport: VIEWPORT });
  await page.goto(url);
  await waitForStatus(page, `All ${LINKS} links are good`);
  startDev("--fault", FAULT, join(directory, FAULTY_NODE));
  await waitForStatus(page, `${NODES - 1} of ${LINKS} links are bad, all with ${FAULTY_NODE} at one end`);
  // On a busy machine, the header first blames the links, or has a second problem.
  await waitForStatus(page, new RegExp(`^(?!.*Also:).*${FAULTY_NODE} drops large packets`, "s"));
  await page.screenshot({ path: PICTURE, clip: CLIP });
  console.log(`Wrote ${relative(process.cwd(), PICTURE)}`);
} finally {
  await browser.close();
  for (const child of children.toReversed()) if (child.kill("SIGINT")) await once(child, "exit");
}

function startDev(...args) {
  const child = spawn(process.execPath, [join(root, "bin/run.js"), "dev", ...args], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  return child;
}

/** Resolves with the web UI's URL and the cluster's directory, which `hypercore dev` prints in this order. */
async function startCluster() {
  let url;
  for await (const line of createInterface({ input: startDev(`--nodes=${NODES}`, "--no-nomad").stdout })) {
    url ??= /^Web UI: +(.+)/.exec(line)?.[1];
    const directory = /^Logs and state: +(.+)/.exec(line)?.[1];
    if (directory !== undefined) return { url, directory };
  }
  throw new Error("The local cluster did not start.");
}

async function waitForStatus(page, text) {
  console.error(`Waiting for "${text}" …`);
  await page.locator("header", { hasText: text }).waitFor({ timeout: STATUS_TIMEOUT_MS });
}
