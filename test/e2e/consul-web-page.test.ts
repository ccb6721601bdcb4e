/**
 * Tests the link from Consul's UI to the sidecar's web UI in Chromium. Consul supports such dashboard links since 1.9.
 */
import type { Browser } from "playwright-core";
import { consulPageUrl } from "../../src/dev/guide.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { launchBrowser } from "../harness/browser.js";
import { runsSecured, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";

let cluster: LocalCluster;
let browser: Browser;

const test = testUnless(runsSecured ? "the browser has no client certificate for Consul" : missing("chromium"));

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1 });
  browser = await launchBrowser();
}, 180_000);
afterAll(async () => {
  await browser?.close();
  await stopTestCluster(cluster);
}, 60_000);

test("web UI: opens from the dashboard link in Consul's UI", async () => {
  const [node] = cluster.nodes;
  const address = `http://${node?.sidecar?.httpAddr ?? ""}/`;
  const consul = await browser.newPage();
  await consul.goto(consulPageUrl(cluster));
  const link = consul.getByRole("link", { name: /dashboard/i }).first();
  expect(await link.getAttribute("href")).toBe(address);
  const [opened] = await Promise.all([consul.waitForEvent("popup"), link.click()]);
  await opened.locator("h1", { hasText: "measured" }).waitFor();
}, 60_000);
