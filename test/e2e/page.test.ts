/** Tests the web UI in Chromium on a real cluster. Set HYPERCORE_PICTURES to a directory to save screenshots there. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Browser, Locator, Page } from "playwright-core";
import { disturbNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { runCli } from "../harness/built-cli.js";
import { cutOffTexts, DEVICES, isInSight, launchBrowser, press, savePicture } from "../harness/browser.js";
import { eventually, startTestCluster, stopTestCluster, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { nomadJob } from "../harness/nomad-job.js";

let cluster: LocalCluster;
let browser: Browser;
let page: Page;
const browserErrors: string[] = [];
const hosts = new Set<string>();

const test = testUnless(missing("chromium"));

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: 4,
    nomad: true,
    // The server, node-1, has a sidecar but no Nomad client.
    serversAreClients: false,
    sidecarArgs: (index) => [`--beacon-price=0.0${index + 1}`],
    packetFaults: true,
  });
  browser = await launchBrowser();
  page = await browser.newPage(DEVICES.desktop);
  page.on("console", (message) => message.type() === "error" && browserErrors.push(message.text()));
  page.on("pageerror", (error) => browserErrors.push(String(error)));
  page.on("request", (request) => hosts.add(new URL(request.url()).host));
}, 180_000);
afterAll(async () => {
  await browser?.close();
  await stopTestCluster(cluster);
}, 60_000);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const suspect = () => page.locator(".who").innerText();
const picture = (name: string) => savePicture(page, name);

test("web UI: shows that all links are good, and loads nothing from other hosts", async () => {
  await page.goto(`http://${node(0).sidecar?.httpAddr ?? ""}/`);
  await eventually(async () => expect(await suspect()).toBe("All 6 links are good."), {
    timeoutMs: 120_000,
    everyMs: 500,
  });
  expect([...hosts]).toEqual([node(0).sidecar?.httpAddr]);
  await picture("good");
}, 150_000);

test("web UI: opens a link's details by keyboard with the counts of both ends, and Escape closes them", async () => {
  await page.locator("[role=grid] [tabindex='0']").focus();
  await page.keyboard.press("ArrowRight");
  expect(await page.locator("#cell").innerText()).toMatch(/^node-1 ↔ node-2: \d+\.\d{2,3} ms$/);
  await page.keyboard.press("Enter");
  const details = page.locator(".details");
  // Both ends have to publish first.
  await eventually(
    async () =>
      expect(await details.innerText()).toMatch(
        /node-1 ↔ node-2[\s\S]*Measured by node-1\s+\d+ of \d+ probes answered[\s\S]*Measured by node-2\s+\d+ of \d+/,
      ),
    { timeoutMs: 60_000 },
  );
  await picture("details");
  await page.keyboard.press("Escape");
  await details.waitFor({ state: "hidden" });
});

for (const device of ["desktop", "phone"] as const)
  test(`web UI, ${device}: a link, a node, a tab and a policy have addresses, for Back, Forward and a reload`, async () => {
    const visitor = device === "desktop" ? page : await browser.newPage(DEVICES[device]);
    const url = `http://${node(0).sidecar?.httpAddr ?? ""}/`;
    const heading = (name: string) => visitor.getByRole("heading", { name, exact: true });
    const expectShown = async (address: string, part: Locator): Promise<void> => {
      expect(await isInSight(part)).toBe(true);
      expect(visitor.url()).toBe(url + address);
    };
    await visitor.goto(url);
    await press(visitor.locator("[role=grid] tbody td").nth(2), device);
    if (device === "phone") await visitor.getByRole("button", { name: "Open" }).tap();
    await expectShown("#link=node-1,node-3", heading("node-1 ↔ node-3"));
    await savePicture(visitor, `${device}-link`);
    await press(visitor.getByRole("link", { name: "node-2", exact: true }), device);
    await expectShown("#node=node-2", heading("node-2"));
    await visitor.goBack();
    await expectShown("#link=node-1,node-3", heading("node-1 ↔ node-3"));
    await visitor.goForward();
    await visitor.reload();
    await expectShown("#node=node-2", heading("node-2"));
    if (device === "phone") expect(await cutOffTexts(visitor)).toEqual([]);

    await press(visitor.getByRole("button", { name: "Close" }), device);
    await press(visitor.getByRole("tab", { name: "Try a policy" }), device);
    await visitor.getByLabel("Rank by").selectOption("cost-optimized");
    await visitor.reload();
    await expectShown("#policy=cost-optimized", visitor.getByRole("region", { name: "Ranking" }));
    await savePicture(visitor, `${device}-policy`);
    await (device === "desktop" ? visitor.goto(url) : visitor.close());
  });

test("web UI: sorts and filters the table of nodes", async () => {
  const names = () => page.locator("[role=tabpanel] tbody tr td:first-child").allInnerTexts();
  const byName = page.getByRole("columnheader", { name: "node" }).getByRole("button");
  await byName.click();
  await byName.click();
  await eventually(async () => expect(await names()).toEqual(["node-4", "node-3", "node-2", "node-1"]));
  await page.getByRole("searchbox").fill("node-2 good");
  expect(await names()).toEqual(["node-2"]);
  await page.getByRole("searchbox").fill("");
});

test("web UI: explains a workload's placement", async () => {
  const client = new WorkloadClient(node(0).sidecar?.grpcAddr ?? "", {
    apiToken: readFileSync(node(0).sidecar?.apiTokenFile ?? "", "utf8").trim(),
  });
  const { node: on = "" } = await client.spawn(
    { image_ref: "raw_exec:///bin/sh?arg=-c&arg=sleep%20600", cores: 1, memory: 32 },
    60_000,
  );
  client.close();
  await page.getByRole("tab", { name: "Workloads" }).click();
  const work = page.locator("summary").first();
  await work.waitFor({ timeout: 60_000 });
  await work.click();
  await eventually(async () =>
    expect(await page.locator("details[open]").first().innerText()).toMatch(
      new RegExp(`${on} was the best of 3 nodes by policy[\\s\\S]*It moves if its node fails`),
    ),
  );
  await page.getByRole("tab", { name: "Nodes" }).click();
}, 120_000);

describe("web UI: with a server, an ineligible client and two namespaces", () => {
  const nomad = (path: string, body?: object): Promise<unknown> =>
    fetch(`http://${node(0).nomad?.httpAddr}/v1/${path}`, body && { method: "POST", body: JSON.stringify(body) }).then(
      (response) => (response.ok ? response.text() : Promise.reject(new Error(`${path}: ${response.status}`))),
    );
  const setEligible = async (name: string, Eligibility: string): Promise<void> => {
    const clients = JSON.parse(String(await nomad("nodes"))) as { ID: string; Name: string }[];
    await nomad(`node/${clients.find(({ Name }) => Name === name)?.ID}/eligibility`, { Eligibility });
  };
  const runRebalanced = (Namespace: string, id: string, group: object = {}) => {
    const job = {
      Namespace,
      Meta: { ibrl_rebalance: "true" },
      Spreads: [{ Attribute: "${node.unique.id}", Weight: 100 }],
    };
    const parts = {
      job,
      group: { Count: 2, Update: { MaxParallel: 0 }, ...group },
      task: { Resources: { CPU: 20, MemoryMB: 16 } },
    };
    return nomad("jobs", { Job: nomadJob(id, ["/bin/sleep", "600"], parts) });
  };
  const cli = async (...args: string[]): Promise<string> => {
    const env = {
      ...node(0).sidecarEnv,
      CONSUL_HTTP_ADDR: node(0).consul.httpUrl,
      NOMAD_ADDR: `http://${node(0).nomad?.httpAddr}`,
    };
    const { stdout, stderr, code } = await runCli(args, env);
    expect({ code, stderr }).toMatchObject({ code: 0 });
    return stdout;
  };
  const viaSidecar = (...args: string[]) => cli(...args, "--grpc-addr", node(0).sidecar?.grpcAddr ?? "");
  const rowsOnPage = async (table: string) =>
    (await page.locator(`${table} tbody tr:not(.remedy)`).allInnerTexts()).map((row) =>
      row.split("\t").map((cell) => cell.trim()),
    );
  /** Returns the rows of the table that has this heading. Cells are at least two spaces apart. */
  const rowsInText = (text: string, heading: string) =>
    (text.slice(text.indexOf(heading)).split("\n\n")[0] ?? "")
      .trim()
      .split("\n")
      .slice(1)
      .map((row) => row.trim().split(/ {2,}/));
  const eventuallyAgree = (compare: () => Promise<void>) => eventually(compare, { timeoutMs: 60_000, everyMs: 1_000 });
  const openTab = (name: string) => page.getByRole("tab", { name }).click();

  test("Workloads has the jobs of `cluster list`, sorted, with their namespaces and a filter", async () => {
    await nomad("namespace/shop", { Name: "shop" });
    // The first two jobs find only node-2. node-4 stays ineligible.
    for (const name of ["node-3", "node-4"]) await setEligible(name, "ineligible");
    await runRebalanced("shop", "video", { EphemeralDisk: { Sticky: true } });
    await runRebalanced("shop", "cart");
    await openTab("Workloads");
    await page.getByRole("searchbox").fill("shop node-2 running");
    await eventually(async () => expect(await rowsOnPage(".works")).toHaveLength(4));
    await setEligible("node-3", "eligible");
    await runRebalanced("default", "video");
    await page.getByRole("searchbox").fill("video running");
    await eventually(async () => expect(await rowsOnPage(".works")).toHaveLength(4));
    const videos = await rowsOnPage(".works");
    expect(videos.map(([name, , node]) => `${name} ${node}`).sort()).toEqual([
      "shop:video/g node-2",
      "shop:video/g node-2",
      "video/g node-2",
      "video/g node-3",
    ]);
    const listed = await viaSidecar("cluster", "list");
    for (const [name, id] of videos) expect(listed).toMatch(new RegExp(`${id}.* ${name} `));
  }, 120_000);

  test("Try a policy has the places and scores of `policy rank`, through a sidecar and with --consul", async () => {
    await openTab("Try a policy");
    await page.getByLabel("Rank by").selectOption("cost-optimized");
    for (const rank of [viaSidecar, (...args: string[]) => cli(...args, "--consul")])
      await eventuallyAgree(async () => {
        await page.getByRole("button", { name: "Rank the nodes" }).click();
        const printed = rowsInText(await rank("policy", "rank", "cost-optimized"), "PLACE").map((row) =>
          row.slice(0, 4),
        );
        expect((await rowsOnPage(".wide")).map((row) => row.slice(0, 4))).toEqual(printed);
        expect(printed.map(([place, name, status]) => [place, name, status === "left out"])).toEqual([
          ["1", "node-2", false],
          ["2", "node-3", false],
          ["-", "node-1", true],
          ["-", "node-4", true],
        ]);
      });
  }, 180_000);

  test("Placement has the rows of `cluster explain`", async () => {
    await openTab("Placement");
    await eventuallyAgree(async () => {
      const shown = await rowsOnPage(".jobs");
      expect(shown).toEqual([
        ["shop/video", "node-2: 2, node-3: 0", "uneven", "blocked: sticky disk"],
        ["shop/cart", "node-2: 2, node-3: 0", "uneven", expect.stringMatching(/^(moves|waits)/)],
        ["video", "node-2: 1, node-3: 1", "even", "nothing to do"],
      ]);
      const printed = rowsInText(await cli("cluster", "explain", "--consul"), "JOB");
      const withColons = (places = "") => places.replaceAll(/ (?=\d)/g, ": ");
      expect(printed.map(([job, _group, places, ...cells]) => [job, withColons(places), ...cells])).toEqual(shown);
    });
    await picture("placement");
    await openTab("Nodes");
  }, 120_000);
});

test("web UI: reads the traffic only when its tab is opened, and says how to turn counting on", async () => {
  const requested = () => page.evaluate("performance.getEntriesByType('resource').map(({ name }) => name).join()");
  expect(await requested()).not.toContain("/page/bill");
  await page.getByRole("tab", { name: "Traffic" }).click();
  await page.getByText("--traffic-meter nft").waitFor();
  await page.getByRole("tab", { name: "Nodes" }).click();
}, 60_000);

test("web UI: names a slow node within a minute, marks its row and column, and shows its recovery", async () => {
  const ending = new AbortController();
  const slow = disturbNode(join(cluster.folder, "node-3"), "slow", TEST_FOLDER_PREFIX, ending.signal);
  try {
    // A degraded finding, such as a stall, also begins with the node's name, but only a bad node is marked.
    await eventually(
      async () => {
        const marked = await page.locator("[role=grid] th.suspect").allInnerTexts();
        // A line about one of the node's links can begin with its name too.
        expect([await suspect(), ...marked]).toEqual([expect.stringMatching(/^node-3 (?![↔→])/), "node-3", "node-3"]);
      },
      { timeoutMs: 60_000, everyMs: 500 },
    );
    await picture("bad");
    await page.getByRole("tab", { name: "Faults" }).click();
    await page
      .locator(".faults")
      .getByRole("link", { name: /^node-3 / })
      .first()
      .click({ timeout: 60_000 });
    await page.getByRole("heading", { name: /^Incident [\da-f]{8}$/ }).waitFor({ timeout: 60_000 });
    expect(page.url()).toMatch(/#incident=[\da-f]{8}$/);
    expect(await page.locator(".days dl").innerText()).toMatch(/Advice\s.*node-3/);
    await page.getByRole("tab", { name: "Placement" }).click();
    await page.getByText(/^node-\d is the placement leader\./).waitFor();
    // The tab says this only if Nomad has listed the jobs.
    await page.getByText("Only the jobs that ask for moves, or that --rebalance matches, are shown.").waitFor();
    await page.getByRole("tab", { name: "Nodes" }).click();
  } finally {
    ending.abort();
    await slow;
  }
  await eventually(async () => expect(await suspect()).toMatch(/good/), { timeoutMs: 90_000, everyMs: 500 });
}, 180_000);

test("web UI: keeps showing the nodes if Consul does not respond, and reports a stopped sidecar", async () => {
  node(0).consul.pause();
  try {
    await eventually(async () => expect(await suspect()).toBe("Consul does not answer."), { timeoutMs: 60_000 });
    expect(await page.locator("[role=grid] tbody tr").count()).toBe(4);
    expect(await page.getByRole("tabpanel").innerText()).toMatch(/^Not up to date\..* UTC\. Consul does not answer\./);
  } finally {
    node(0).consul.resume();
  }
  await node(0).sidecar?.stop();
  await eventually(async () => expect(await suspect()).toMatch(/^This page has not been updated for /), {
    timeoutMs: 30_000,
  });
  expect(await page.getByRole("tabpanel").innerText()).toMatch(/^Not up to date\..* does not answer\./);
  await picture("stopped");
}, 120_000);

test("web UI: fits the width of a phone in dark mode", async () => {
  await page.setViewportSize({ width: 390, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  expect(await page.evaluate("document.documentElement.scrollWidth <= innerWidth")).toBe(true);
  await picture("phone");
});

test("web UI: the browser logged no errors during these tests", () => {
  // Connection errors are expected, because an earlier test stopped the sidecar.
  expect(browserErrors.filter((text) => !/ERR_(CONNECTION|INCOMPLETE|SOCKET|EMPTY)_/.test(text))).toEqual([]);
});
