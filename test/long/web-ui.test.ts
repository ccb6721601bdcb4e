/**
 * Watches a restart, a frozen sidecar and a dead node in the web UI, on a desktop and on a phone. Set
 * HYPERCORE_PICTURES to a directory to save screenshots there.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import type { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { cutOffTexts, DEVICES, isInSight, launchBrowser, savePicture } from "../harness/browser.js";
import { eventually, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";

const WAIT = { timeoutMs: 180_000, everyMs: 1_000 };
const TIMEOUT_MS = 600_000;
/** The peers' records from before a restart are replaced within this time. */
const SETTLING_MS = 40_000;
/** The outage outlasts a step of the links' history. */
const OUTAGE_MS = 330_000;

const test = testUnless(missing("chromium"));
let cluster: LocalCluster;
let startedAtMs: number;
let first: LocalNode;
let sidecar: SidecarProcess;
let browser: Browser;
let desktop: Page;
let phone: Page;

const addressOf = (fragment = "") => `http://${sidecar.httpAddr}/${fragment}`;
const untilStatus = (text: RegExp) =>
  eventually(async () => expect(await desktop.locator(".who").innerText()).toMatch(text), WAIT);

beforeAll(async () => {
  startedAtMs = Date.now();
  cluster = await startTestCluster({ nodes: 4, nomad: true });
  first = cluster.nodes[0] as LocalNode;
  sidecar = first.sidecar as SidecarProcess;
  browser = await launchBrowser("--disable-gpu");
  [desktop, phone] = [await browser.newPage(DEVICES.desktop), await browser.newPage(DEVICES.phone)];
  for (const page of [desktop, phone]) page.setDefaultTimeout(WAIT.timeoutMs);
}, TIMEOUT_MS);

afterAll(async () => {
  await browser?.close();
  await stopTestCluster(cluster);
}, TIMEOUT_MS);

test(
  "the charts of a new cluster do not begin before it did",
  async () => {
    await desktop.goto(addressOf());
    await untilStatus(/^All 6 links are good\.$/);
    const title = await desktop.getByRole("heading", { name: /^Last \d+ (s|min)$/ }).innerText();
    expect(durationMsIn(title)).toBeLessThanOrEqual(Date.now() - startedAtMs);
    await savePicture(desktop, "new-cluster");
  },
  TIMEOUT_MS,
);

test(
  "a restarting sidecar says so, and never shows a part of the cluster as all of it",
  async () => {
    await desktop.evaluate(`void (window.said = new Set());
      new MutationObserver(() => said.add(document.querySelector("h1").textContent))
        .observe(document.querySelector("h1"), { subtree: true, childList: true, characterData: true })`);
    await sidecar.stop();
    // A Consul agent that hangs prolongs the start to four seconds, which is longer than the page needs to reconnect.
    first.consul.pause();
    try {
      await sidecar.start();
      await desktop.getByRole("heading", { name: /^The sidecar is still starting\./ }).waitFor();
      await savePicture(desktop, "restart");
    } finally {
      first.consul.resume();
    }
    await untilStatus(/^All 6 links are good\.$/);
    await sleep(SETTLING_MS);
    const said = await desktop.evaluate<string[]>("[...said]");
    expect(said.filter((text) => /no sidecars|(All|\d of) [1-5] links/.test(text))).toEqual([]);
  },
  TIMEOUT_MS,
);

test(
  "the requests to a frozen sidecar time out, and the page recovers with it",
  async () => {
    await phone.goto(addressOf("#placement"));
    await phone.locator(".lead").waitFor();
    sidecar.pause();
    try {
      expect(await isInSight(phone.getByText("Not up to date.").first())).toBe(true);
      await phone
        .locator(".placement > .note", { hasText: "did not answer within 30 s" })
        .waitFor({ state: "attached" });
      await savePicture(phone, "phone-frozen");
    } finally {
      sidecar.resume();
    }
    await eventually(async () => expect(await phone.locator(".note").allInnerTexts()).toEqual([]), WAIT);
  },
  TIMEOUT_MS,
);

test(
  "a dead node has the age of its record, advice on a phone, and charts without a gap",
  async () => {
    const killedAtMs = Date.now();
    killNode(join(cluster.folder, "node-4"), TEST_FOLDER_PREFIX);
    await untilStatus(/^node-4 is down\./);
    await phone.getByRole("tab", { name: "Faults" }).tap();
    await phone.getByRole("link", { name: "node-4 is down" }).tap();
    await phone.waitForURL(/#incident=/);
    await phone.reload();
    expect(await isInSight(phone.getByRole("heading", { name: /^Incident/ }))).toBe(true);
    await phone.locator(".days dd", { hasText: "Start node-4." }).waitFor();
    expect(await cutOffTexts(phone)).toEqual([]);
    await savePicture(phone, "phone-dead-node");

    await desktop.goto(addressOf("#node=node-4"));
    const age = await desktop.locator("dl div", { hasText: /^Signed/ }).innerText();
    expect(durationMsIn(age)).toBeGreaterThanOrEqual(Math.min(60_000, Date.now() - killedAtMs - 5_000));
    await savePicture(desktop, "dead-node");

    await sleep(killedAtMs + OUTAGE_MS - Date.now());
    await expectUnbrokenCharts(phone, "phone-outage", killedAtMs);
    await cluster.startNode(cluster.nodes[3] as LocalNode);
    await phone.locator(".days dd", { hasText: "node-4 was down" }).waitFor();
    await expectUnbrokenCharts(phone, "phone-outage-over", killedAtMs);
  },
  2 * TIMEOUT_MS,
);

function durationMsIn(text: string): number {
  const [, count, unit] = /(\d+) (s|min)/.exec(text) ?? [];
  return Number(count) * (unit === "s" ? 1_000 : 60_000);
}

/**
 * Checks that the charts of the cluster and of the node's links each have one bad period since the node's death. The
 * cluster's can also show the frozen sidecar of the test before, and the zones' chart has no faults.
 */
async function expectUnbrokenCharts(page: Page, picture: string, killedAtMs: number): Promise<void> {
  await savePicture(page, picture);
  const killedAt = new Date(killedAtMs).toISOString().slice(11, 19);
  const hasEndedBefore = (period: string) => (/ to (\S+)$/.exec(period)?.[1] ?? killedAt) < killedAt;
  await eventually(async () => {
    const labels = await Promise.all((await page.locator(".plot").all()).map((one) => one.getAttribute("aria-label")));
    const periods = labels
      .filter((label) => label !== "History of All links")
      .map((label) =>
        String(label)
          .split(", ")
          .slice(1)
          .filter((period) => !hasEndedBefore(period)),
      );
    expect(labels).toHaveLength(4);
    for (const ofChart of periods) expect(ofChart).toEqual([expect.stringMatching(/^bad (since \S+|\S+ to \S+)$/)]);
  });
}
