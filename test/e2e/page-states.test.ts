/**
 * Tests each state of the web UI in Chromium with 5 to 100 nodes, using signed records and the real server but no
 * agents. page.test.ts tests it on a real cluster.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import axe from "axe-core";
import type { Browser, BrowserContext, BrowserContextOptions, CDPSession, Page, Route } from "playwright-core";
import { formatUtcTime } from "../../src/base/text/time-text.js";
import type { CountedProbe } from "../../src/beacon/diagnosis/detect/probes.js";
import type { Incident } from "../../src/beacon/incidents/incident.js";
import type { LinkFault } from "../../src/beacon/records/record.js";
import { actionOf } from "../../src/features/steering/moves/move-step.js";
import type { LinkHistory } from "../../src/sidecar/probe/links/link-history.js";
import { cutOffTexts, DEVICES, isInSight, launchBrowser, readoutAt, savePicture } from "../harness/browser.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { NOW_MS, placedWorkloads, workload } from "../harness/records.js";
import { servePage, type ShownCluster } from "../harness/shown-cluster.js";
import { allocationId, databaseOn, firstMove, type ShownPlacement } from "../harness/shown-placement.js";
import { pairOf, stepOf } from "../harness/zone-history.js";

const test = testUnless(missing("chromium"));

const SINCE_MS = NOW_MS - 1_900_000;
const SLOW: LinkFault = { what: "slow", sinceMs: SINCE_MS, rttUs: 41_000, usualUs: 500 };
const LOSSY: LinkFault = { what: "loss", sinceMs: SINCE_MS, lossRatio: 0.12 };
const SLIGHT: LinkFault = { what: "slight-loss", sinceMs: SINCE_MS, lossRatio: 0.008 };
const SMALL_MTU: LinkFault = { what: "large-packets", sinceMs: SINCE_MS, packetBytes: 1_380 };
const NIGHT: LinkFault = { ...SLOW, sinceMs: NOW_MS - 18_000_000, untilMs: NOW_MS - 17_520_000 };
const ofHost = (host: number, fault: LinkFault) => (a: number, b: number) =>
  a === host || b === host ? fault : undefined;
const longName = (host: number): string => `prod-frankfurt-kube-worker-${String(host).padStart(3, "0")}`;
const NO_LEADER = {
  source: "consul-servers" as const,
  reason: "no-leader" as const,
  sinceMs: NOW_MS - 60_000,
  forMs: 60_000,
};
const DOWN = {
  id: "ibrl-1",
  name: "shop",
  node: "node-2",
  status: "waiting",
  reason: "it was stopped on node-2. It cannot move yet: no node can run it: node-1, node-3: memory exhausted",
  sinceMs: SINCE_MS,
  decisionId: "",
};
const WITH_DOWN_WORKLOAD: ShownCluster = {
  hosts: 3,
  stateOf: (host) => ({
    workloads: [{ ...workload(host), job: "hypercore-ibrl" }],
    ...(host === 1 && { downWorkloads: { count: 1, oldest: [DOWN] } }),
  }),
};
const STATES: Record<string, [shown: ShownCluster, says: string]> = {
  "all good": [{ hosts: 5 }, "All 10 links are good."],
  measuring: [{ hosts: 5, sent: 9 }, "Still measuring: 0 of 10 links have results."],
  "one bad link": [
    { hosts: 5, faultOf: (a, b) => (a + b === 5 && a * b === 4 ? LOSSY : undefined) },
    "node-1 ↔ node-4 loses packets.",
  ],
  "a degraded host": [{ hosts: 5, faultOf: ofHost(3, SLIGHT) }, "node-3 loses packets."],
  "all good, with what was tested and a fault of the night": [
    { hosts: 24, nameOf: longName, faultOf: ofHost(7, NIGHT) },
    "All 112 links are good.",
  ],
  "one bad host": [{ hosts: 5, faultOf: ofHost(3, SLOW) }, "node-3 is slow."],
  "a workload that is down beside a dead host": [
    { ...WITH_DOWN_WORKLOAD, isDown: (host) => host === 2 },
    "node-2 is down.",
  ],
  "two dead hosts": [{ hosts: 5, isDown: (host) => host === 2 || host === 3 }, "node-2 and node-3 are down."],
  "a partition": [
    { hosts: 5, isDown: (host) => host > 3, isPartition: true },
    "node-4 and node-5 are cut off from here.",
  ],
  "two bad hosts beside a dead one": [
    { hosts: 8, isDown: (host) => host === 8, faultOf: (a, b) => ofHost(5, LOSSY)(a, b) ?? ofHost(3, SMALL_MTU)(a, b) },
    "node-8 is down. node-5 loses packets.",
  ],
  "two dead hosts and no leader": [
    { hosts: 5, isDown: (host) => host === 2 || host === 3, silent: [NO_LEADER] },
    "Two nodes and Consul do not answer.",
  ],
  "Consul without a leader": [{ hosts: 5, silent: [NO_LEADER] }, "Consul has no leader."],
  over: [{ hosts: 5, faultOf: ofHost(3, { ...SLOW, untilMs: NOW_MS - 38_000 }) }, "node-3 is good again."],
  "two dead hosts with long names, and a bad link": [
    {
      hosts: 24,
      nameOf: longName,
      isDown: (host) => host === 7 || host === 8,
      faultOf: (a, b) => (a * b === 15 ? LOSSY : undefined),
    },
    "prod-frankfurt-kube-worker-007 and prod-frankfurt-kube-worker-008 are down.",
  ],
  "a bad host among 24 with long names": [
    { hosts: 24, nameOf: longName, faultOf: ofHost(7, SLOW) },
    "prod-frankfurt-kube-worker-007 is slow.",
  ],
  "a bad host among 100 with long names": [
    { hosts: 100, nameOf: longName, faultOf: ofHost(37, LOSSY) },
    "prod-frankfurt-kube-worker-037 loses packets.",
  ],
};

let browser: Browser;
/**
 * A new window costs Chromium seconds of CPU time, so the tests open tabs in this one. They share no storage, because
 * each test's server has its own port.
 */
let desktop: BrowserContext;
beforeAll(async () => {
  browser = await launchBrowser("--disable-gpu");
  desktop = await browser.newContext(DEVICES.desktop);
  await desktop.newPage(); // The window would close with its last tab.
}, 120_000);
afterAll(() => browser?.close());

/** Opens the web UI, runs `use`, and then asserts that the browser logged no errors. */
async function withPage(
  shown: ShownCluster,
  use: (page: Page, served: Awaited<ReturnType<typeof servePage>>) => Promise<void>,
  { speed = 1, device }: { speed?: number; device?: BrowserContextOptions } = {},
): Promise<void> {
  const served = await servePage(shown, speed);
  const page = await (device === undefined ? desktop.newPage() : browser.newPage(device));
  try {
    const browserErrors: string[] = [];
    page.on("console", (message) => message.type() === "error" && browserErrors.push(message.text()));
    page.on("pageerror", (error) => browserErrors.push(String(error)));
    await page.goto(served.url);
    await page.locator("main").waitFor();
    await use(page, served);
    const isExpected = (text: string): boolean =>
      /ERR_(CONNECTION|INCOMPLETE|SOCKET|EMPTY)_/.test(text) ||
      (shown.hasPrivateReads === true && text.includes("401"));
    expect(browserErrors.filter((text) => !isExpected(text))).toEqual([]);
  } finally {
    await page.close();
    await served.close();
  }
}

/** Returns the accessibility violations that axe finds, each with its element. */
async function accessibilityViolations(page: Page): Promise<string[]> {
  if (await page.evaluate("typeof axe === 'undefined'")) await page.evaluate(axe.source);
  // With `resultTypes`, axe still runs every rule, but does not describe each element that passes.
  return page.evaluate<string[]>(
    "axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations.flatMap(({ help, nodes }) => nodes.map(({ html }) => help + ': ' + html)))",
  );
}
const sizeOf = (page: Page, what: string): Promise<{ y: number; height: number; x: number; width: number }> =>
  page.locator(what).first().boundingBox() as never;

test("web UI: the built files total less than 76 kB gzipped", () => {
  const directory = join(builtProject(), "dist/page");
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" }).filter((name) => /\.\w+$/.test(name));
  const sizes = files.map((name) => gzipSync(readFileSync(join(directory, name))).length);
  expect(files).toEqual(expect.arrayContaining(["app.js", "style.css", "index.html"]));
  expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(76_000);
});

for (const [name, [shown, says]] of Object.entries(STATES)) {
  test(`web UI, ${name}: shows the status line, fits on one screen, and is accessible in light and dark mode`, async () => {
    await withPage(shown, async (page) => {
      expect(await page.locator(".who").innerText()).toBe(says);
      expect(await page.title()).toBe(says);
      await savePicture(page, name.replaceAll(/\W+/g, "-"));
      for (const colorScheme of ["light", "dark"] as const) {
        await page.emulateMedia({ colorScheme });
        expect(await accessibilityViolations(page)).toEqual([]);
      }
      const [header, text, tabs] = [
        await sizeOf(page, "header"),
        await sizeOf(page, ".said"),
        await sizeOf(page, ".tabs"),
      ];
      expect(header.height).toBeCloseTo(184, 0);
      expect(text.y + text.height).toBeLessThanOrEqual(header.height);
      expect(tabs.y + 40).toBeLessThanOrEqual(800);
      expect(await page.evaluate("document.documentElement.scrollWidth <= innerWidth")).toBe(true);
    });
  }, 120_000);
}

test("web UI: charts 30 days of the zones, begins with the pair that stands out, and fits on one screen", async () => {
  const [DAY_MS, STEP_MS] = [86_400_000, 300_000];
  const lastMs = Math.floor(NOW_MS / STEP_MS) * STEP_MS - STEP_MS;
  const lossy = { latencyUs: { median: 500, worst: 5_000 }, lossRatio: { median: 0.04, worst: 0.12 } };
  const near = { latencyUs: { median: 20, worst: 24 } };
  const stepAt = (ms: number, figures = {}) =>
    stepOf(ms, [
      pairOf("eu-1a", "eu-1a", { ...near, ...figures }),
      pairOf("eu-1a", "eu-1b"),
      pairOf("eu-1b", "eu-1b", near),
    ]);
  const lastDay = Array.from({ length: 288 }, (_, i) => stepAt(lastMs - i * STEP_MS));
  await withPage({ hosts: 5, zoneSteps: [stepAt(lastMs - 20 * DAY_MS, lossy), ...lastDay] }, async (page) => {
    const [choice, readout] = [page.getByLabel("Zones", { exact: true }), page.locator(".zone-history .readout")];
    expect(await choice.inputValue()).toBe("eu-1a ↔ eu-1b");
    expect(await readout.innerText()).toBe("Median 0.50 ms, no loss.");
    expect(await accessibilityViolations(page)).toEqual([]);
    expect((await sizeOf(page, ".tabs")).y + 40).toBeLessThanOrEqual(800);
    await savePicture(page, "zones-day");

    await page.getByText("30 d", { exact: true }).click();
    await eventually(async () => expect(await choice.inputValue()).toBe("within eu-1a"));
    const plot = page.locator(".zone-history .plot");
    await plot.press("Home");
    expect(await readout.innerText()).toMatch(/: no data$/);
    await plot.press("ArrowRight");
    expect(await readout.innerText()).toMatch(
      /^\d{4}-.*, 5 min: 0\.50 ms \(worst 5\.00 ms\), 4 % loss \(worst 12 %\)$/,
    );
    await savePicture(page, "zones-month");

    await choice.selectOption("within eu-1b");
    await eventually(async () => expect(await readout.innerText()).toContain("0.020 ms"));
    expect(new URL(page.url()).hash).toBe("#period=month&zone=eu-1b&peer=eu-1b");
  });
}, 120_000);

test("web UI: lists a workload that is down with its reason, and the sidecars only on request", async () => {
  await withPage(WITH_DOWN_WORKLOAD, async (page) => {
    expect(await page.locator(".who").innerText()).toBe("1 workload is not running.");
    await page.getByRole("tab", { name: "Workloads 1" }).click();
    expect(await page.locator(".down li").allInnerTexts()).toEqual([expect.stringContaining(DOWN.reason)]);
    await page.getByRole("button", { name: "Show the sidecars" }).click();
    expect(await page.locator(".works tr", { hasText: "hypercore-ibrl" }).count()).toBe(3);
  });
}, 120_000);

test("web UI: the address keeps the workloads' filter, which finds what `cluster list` prints", async () => {
  const stateOf = (host: number) => ({
    workloads: [{ ...workload(host), job: "web", namespace: "shop", taskGroup: host === 2 ? "cart" : "api" }],
  });
  await withPage({ hosts: 3, stateOf }, async (page, { url }) => {
    const expectRows = (...rows: RegExp[]) =>
      eventually(async () =>
        expect(await page.locator(".works tbody tr").allInnerTexts()).toEqual(rows.map(expect.stringMatching)),
      );
    await page.getByRole("tab", { name: "Workloads 3" }).click();
    await page.getByLabel("Filter workloads").pressSequentially("shop:web/cart");
    await page.reload();
    await expectRows(/^shop:web\/cart\s00000002\snode-2/);
    await savePicture(page, "workloads-filter");
    await page.goBack();
    expect(page.url()).toBe(url);
    await page.goto(`${url}#workloads&filter=00000003`);
    await expectRows(/node-3/);
  });
}, 120_000);

test("web UI: the workloads' filter takes the names of Nomad and the IDs of spawn, but no hidden part of an ID", async () => {
  const jobs = ["api", "shop", "ibrl-82dbe9c695dc6b8d1b11", "db"];
  const stateOf = (host: number) => {
    const spawned = host === 3 && { source: { ...placedWorkloads(1)[0]!.source!, name: "video" } };
    const id = `${workload(host).id.slice(0, -2)}db`;
    return { workloads: [{ ...workload(host), id, job: jobs[host - 1] ?? "", taskGroup: "web", ...spawned }] };
  };
  await withPage({ hosts: 4, stateOf }, async (page) => {
    await page.getByRole("tab", { name: "Workloads 4" }).click();
    for (const [filter, name] of [
      ["api.web", "api/web"],
      ["default/shop", "shop/web"],
      ["ibrl-82dbe9c695dc6b8d1b11", "video"],
      ["db", "db/web"],
    ] as const) {
      await page.getByLabel("Filter workloads").fill(filter);
      await eventually(async () => expect(await page.locator(".works td:first-child").allInnerTexts()).toEqual([name]));
    }
    await savePicture(page, "workloads-ids");
  });
}, 120_000);

test("web UI: Escape closes a fault's panel, Back returns the focus to the map, and the map leaves Alt+Left alone", async () => {
  await withPage({ hosts: 5, faultOf: ofHost(3, LOSSY) }, async (page, { url }) => {
    await page.goto(`${url}#fault=interruption,${SINCE_MS + 4_000},node-1,node-3`);
    await page.locator(".days dl").getByText("node-3 loses packets").waitFor();
    await page.keyboard.press("Escape");
    await page.waitForURL(`${url}#faults`);
    await page.locator("[role=grid] tbody th").nth(1).click();
    await page.getByRole("heading", { name: "node-2", exact: true }).waitFor();
    await page.goBack();
    await eventually(async () => expect(await page.evaluate("document.activeElement.textContent")).toBe("node-2"));
    const pressAltLeft = `document.activeElement.dispatchEvent(
      new KeyboardEvent("keydown", { key: "ArrowLeft", altKey: true, bubbles: true, cancelable: true }))`;
    expect(await page.evaluate(pressAltLeft)).toBe(true);
  });
}, 120_000);

test("web UI: a phone shows 100 nodes with whole names, opens details by touch, and scrolls to a linked fault", async () => {
  const finding = { ...lossOfNode3("", 0).finding, nodes: [longName(37)] };
  const incidents = [lossOfNode3("0000aaaa", SINCE_MS, { finding })];
  // The names share no prefix that the map could leave out.
  const nameOf = (host: number): string => (host === 100 ? "backup-server" : longName(host));
  await withPage(
    { hosts: 100, nameOf, faultOf: ofHost(37, LOSSY), incidents },
    async (page, { url }) => {
      for (const width of [320, 390]) {
        await page.setViewportSize({ ...DEVICES.phone.viewport, width });
        expect(await cutOffTexts(page)).toEqual([]);
      }
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.getByRole("rowheader", { name: "worker-037" }).tap();
      expect(await isInSight(page.getByRole("button", { name: "Open" }))).toBe(true);
      await savePicture(page, "phone-100-map");
      await page.getByRole("button", { name: "Open" }).tap();
      expect(await isInSight(page.getByRole("heading", { name: longName(37), exact: true }))).toBe(true);
      await savePicture(page, "phone-100-node");

      await page.goto("about:blank");
      await page.goto(`${url}#incident=0000aaaa`);
      expect(await isInSight(page.getByRole("heading", { name: "Incident 0000aaaa" }))).toBe(true);
      expect(await isInSight(page.locator(".days dd", { hasText: `Check ${longName(37)} first` }))).toBe(true);
      expect(await cutOffTexts(page)).toEqual([]);
      await savePicture(page, "phone-100-fault");
    },
    { device: DEVICES.phone },
  );
}, 120_000);

test("web UI: the map is one Tab stop, Enter opens details, and Escape goes back", async () => {
  await withPage({ hosts: 100 }, async (page) => {
    expect(await page.locator("[role=grid] [tabindex='0']").count()).toBe(1);
    await page.locator("[role=grid] [tabindex='0']").focus();
    const focused = (): Promise<string> => page.evaluate("document.activeElement.textContent");
    await page.keyboard.press("Enter"); // This zooms in on the links among the first ten nodes.
    await eventually(async () => expect(await page.locator("[role=grid] tbody tr").count()).toBe(10));
    await page.locator("[role=grid] [tabindex='0']").focus();
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("ArrowLeft");
    expect(await focused()).toMatch(/^(B )?node-2$/);
    expect(await page.locator("#cell").innerText()).toBe("node-2");
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: "node-2", exact: true }).waitFor();
    expect(await focused()).toBe("node-2");
    expect(await accessibilityViolations(page)).toEqual([]);
    await page.keyboard.press("Escape");
    await page.getByRole("heading", { name: "Last 24 hours" }).waitFor();
    await eventually(async () => expect(await page.evaluate("document.activeElement.tagName")).toBe("TH"));
    await page.keyboard.press("Escape");
    expect(await page.locator("[role=grid] tbody th").first().innerText()).toContain("node-1 – 10");
  });
}, 120_000);

test.each<[string, ShownCluster, red: number, pale: number]>([
  ["of two dead hosts that are not probed any more", { hosts: 5, isDown: (host) => host > 3 }, 14, 0],
  [
    "of a host with one good link",
    { hosts: 5, faultOf: (a, b) => (a * b === 3 ? undefined : ofHost(3, SLOW)(a, b)) },
    7,
    2,
  ],
])(
  "web UI: the map highlights the whole row and column %s",
  async (_, shown, red, pale) => {
    await withPage(shown, async (page) => {
      expect(await page.locator("[role=grid] td.bad").count()).toBe(red);
      expect(await page.locator("[role=grid] td.tint").count()).toBe(pale);
    });
  },
  120_000,
);

test("web UI: a node that turns bad gets its own row, and no other row moves", async () => {
  const rows = async (page: Page) => {
    const names = await page.locator("[role=grid] tbody th").all();
    return Promise.all(names.map(async (name) => [await name.innerText(), (await name.boundingBox())?.y] as const));
  };
  await withPage({ hosts: 100 }, async (page, { show }) => {
    const before = await rows(page);
    show({ hosts: 100, faultOf: ofHost(37, LOSSY) });
    await eventually(async () => expect(await page.locator(".who").innerText()).toBe("node-37 loses packets."));
    const after = await rows(page);
    const others = after.filter(([name]) => name !== "node-37");
    expect(others.map(([name]) => name)).toEqual(before.map(([name]) => name));
    others.forEach(([, y], i) => expect(y).toBeCloseTo(before[i]?.[1] ?? 0, 0));
  });
}, 120_000);

test("web UI: lists the day's faults, zooms the time axis to a clicked fault, and can show the last hour", async () => {
  await withPage({ hosts: 5, faultOf: ofHost(3, NIGHT) }, async (page) => {
    const time = (ms: number): string => new Date(ms).toISOString().slice(11, 16);
    const axis = (): Promise<string[]> => page.locator(".axis time").allInnerTexts();
    const redShare = (): Promise<number> =>
      page.evaluate("document.querySelector('.days path.bad').getBBox().width / 1000");
    expect(await redShare()).toBeLessThan(0.02);
    await page.getByRole("tab", { name: "Faults 1" }).click();
    expect(await page.locator(".faults li").innerText()).toContain("41 ms (usually 0.5 ms)");
    await page.getByRole("link", { name: "node-3 was slow for 8 min", exact: true }).click();
    await page.getByRole("heading", { name: `Around ${time(NIGHT.sinceMs)}` }).waitFor();
    expect(await page.locator(".plot").first().getAttribute("aria-valuemin")).toBe(String(NIGHT.sinceMs - 300_000));
    expect(await redShare()).toBeCloseTo(8 / 18, 1);
    expect(await accessibilityViolations(page)).toEqual([]);
    await page.getByText("1 h", { exact: true }).click();
    await page.getByRole("heading", { name: "Last hour" }).waitFor();
    expect((await axis()).join(" ")).toMatch(/^(\d\d:(00|15|30|45) ){3,4}now$/);
    expect(await redShare()).toBe(0);
  });
}, 120_000);

test("web UI: the map's measure and the charts' period survive a reload, and a loading chart says so", async () => {
  await withPage({ hosts: 3 }, async (page, { url }) => {
    await page.locator(".map").getByText("loss", { exact: true }).click();
    await page.getByText("1 h", { exact: true }).click();
    expect(page.url()).toBe(`${url}#measure=loss&period=hour`);
    const held: Route[] = [];
    await page.route(/\/page\/day\?/, (route) => void held.push(route));
    await page.reload();
    await page.getByRole("heading", { name: "Last hour" }).waitFor();
    expect(await page.locator(".map .unit").innerText()).toBe("lost packets");
    expect(await page.getByText("Loading …").count()).toBe(3);
    expect(await page.evaluate("scrollY")).toBe(0);
    await eventually(() => expect(held).toHaveLength(3));
    for (const route of held) await route.continue();
    await eventually(async () => expect(await page.getByText(/^Median 0\.\d+ ms to .*, no loss/).count()).toBe(3));
  });
}, 120_000);

test("web UI: an arrow has a one-way figure, and a round trip has ↔", async () => {
  const faultOf = (a: number, b: number) => (a * b === 3 ? { ...LOSSY, lossRatio: 0.19 } : undefined);
  await withPage(
    { hosts: 3, faultOf },
    async (page, { show }) => {
      const shows = (...texts: string[]) =>
        eventually(async () =>
          expect(await page.locator(".who, [role=grid] td.bad, .charts li:nth-child(2)").allTextContents()).toEqual(
            texts.map((text) => expect.stringContaining(text) as string),
          ),
        );
      await shows("node-1 ↔ node-3 loses packets.", "↔19%", "↔19%", "node-1 ↔ node-319 % loss");
      show({ hosts: 3, faultOf, forwardShareOf: () => 10 / 19 });
      await shows("node-1 ↔ node-3 loses packets.", "10%", "10%", "node-1 ↔ node-319 % loss");
      await page.locator("[role=grid] td.bad").first().hover();
      await eventually(async () => expect(await page.locator("#cell").innerText()).toMatch(/^node-1 → node-3: 10 % /));
      show({ hosts: 3, faultOf, forwardShareOf: (a) => Number(a === 3) });
      await shows("node-3 → node-1 loses packets.", "19%", "node-3 → node-119 % loss");
    },
    { speed: 10 },
  );
}, 120_000);

test("web UI: the charts fit a history of minutes, and show a day once they have half of one", async () => {
  await withPage({ hosts: 2 }, async (page, { show, history }) => {
    show({ hosts: 2, nameOf: (host) => `new-${host}` });
    const measureFor = async (minutes: number): Promise<void> => {
      for (let atMs = NOW_MS - minutes * 60_000; atMs < NOW_MS; atMs += 60_000)
        history.add(atMs, [["new-1", "new-2", { p50Us: 400, p95Us: 600, toLossRatio: 0, fromLossRatio: 0 }]]);
      await page.reload();
    };
    await measureFor(20);
    await page.getByRole("heading", { name: /^Last 2\d min/ }).waitFor();
    expect(await page.locator(".latency .measured").last().getAttribute("d")).toMatch(/^M0\.00 /);
    await measureFor(13 * 60);
    await page.getByText(/^Median .* in the 1\d h with data\.$/).waitFor();
    expect(await page.locator("#days").textContent()).toBe("Last 24 hours");
  });
}, 120_000);

/** Gives the link from node-1 to node-3 steps of 30 s, which begin 20 minutes ago. It loses a fifth during the fault. */
function probeLink(history: LinkHistory, { sinceMs, untilMs = Infinity }: LinkFault, peer = "node-3"): void {
  for (let atMs = NOW_MS - 1_200_000; atMs < NOW_MS; atMs += 30_000) {
    const probes = Array.from({ length: 30 }, (_, sequence): CountedProbe => {
      const probe = { sequence, sentAtMs: atMs - (atMs % 30_000) + sequence * 1_000 };
      const isLost = probe.sentAtMs >= sinceMs && probe.sentAtMs < untilMs && sequence % 5 === 0;
      const reply = { rttUs: 18 + (sequence % 10), reflectorSequence: sequence, reordered: false };
      return isLost ? { ...probe, outcome: "lost" } : { ...probe, ...reply, outcome: "received" };
    });
    history.recent.update([[peer, probes]], atMs + 30_000);
  }
}

const LAST_STEP_MS = NOW_MS - (NOW_MS % 30_000);
const timeOf = (ms: number): string => formatUtcTime(ms, NOW_MS);

test.each(["desktop", "phone"] as const)(
  "web UI: on a %s, a link's chart gives the measured values of a time, and obeys the chosen range",
  async (device) => {
    const loss = { ...LOSSY, sinceMs: LAST_STEP_MS - 780_000, untilMs: LAST_STEP_MS - 600_000 };
    await withPage(
      { hosts: 3, faultOf: (a, b) => (a * b === 3 ? loss : undefined) },
      async (page, { url, history }) => {
        history.forget("node-3");
        probeLink(history, loss);
        await page.goto(`${url}#link=node-1%2Cnode-3`);
        await page.getByRole("heading", { name: /^Last 2\d min$/ }).waitFor();
        expect(await page.locator(".scales").innerText()).toMatch(/^0\.03 ms\s0\sloss 0–20%\sfaults$/);
        const values = "30 s: 0.022 ms (p95 0.027 ms)";
        expect(await readoutAt(page, loss.sinceMs - 15_000, device)).toBe(
          `${timeOf(loss.sinceMs - 30_000)}, ${values}, 0 % loss (0 of 30)`,
        );
        await page.locator(".plot").press("ArrowRight");
        const fault = `bad ${timeOf(loss.sinceMs)} to ${timeOf(loss.untilMs)}`;
        await page.getByText(`${timeOf(loss.sinceMs)}, ${values}, 20 % loss (6 of 30), ${fault}`).waitFor();
        expect([await accessibilityViolations(page), await cutOffTexts(page)]).toEqual([[], []]);
        await savePicture(page, `link-chart-${device}`);
        await page.getByText("1 h", { exact: true }).click();
        await page.locator(".details").getByRole("heading", { name: "Last hour" }).waitFor();
        expect(await readoutAt(page, NOW_MS - 2_400_000, device)).toMatch(/^\S+: no data$/);
        await savePicture(page, `link-chart-hour-${device}`);
      },
      device === "phone" ? { device: DEVICES.phone } : {},
    );
  },
  120_000,
);

test("web UI: a link without history claims nothing, and names the nodes that have it", async () => {
  await withPage({ hosts: 3 }, async (page, { url, history }) => {
    history.forget("node-3");
    await page.goto(`${url}#link=node-2,node-3&period=hour`);
    await page.getByText(/^No data in this period\.$|^Median .* with data\.$/).waitFor();
    expect(await readoutAt(page, NOW_MS - 1_800_000)).toMatch(/: no data$/);
    await page.getByText("The sidecar on node-2 or node-3 has this link's whole history").waitFor();
  });
}, 120_000);

test("web UI: all parts give both starts of a fault that has spread, and mark only the links that had it", async () => {
  const [firstMs, laterMs] = [LAST_STEP_MS - 420_000, LAST_STEP_MS - 180_000];
  const faultOf = (a: number, b: number) => ofHost(3, { ...LOSSY, sinceMs: a * b === 3 ? firstMs : laterMs })(a, b);
  await withPage(
    { hosts: 5, faultOf },
    async (page, { url, show, history }) => {
      probeLink(history, { ...LOSSY, sinceMs: firstMs });
      await page.goto(`${url}#faults`);
      await page.reload();
      const both = `It showed on node-1 ↔ node-3 at ${timeOf(firstMs)} UTC, and on more links at ${timeOf(laterMs)} UTC.`;
      for (const part of ["h1", ".faults li"]) await page.locator(part, { hasText: both }).waitFor();
      for (const [row, sinceMs] of [
        [0, firstMs],
        [4, laterMs],
      ] as const) {
        const [node, since] = [`node-${row + 1}`, `since ${timeOf(sinceMs)}`];
        const link = [node, "node-3"].sort().join(" ↔ ");
        await page.locator("[role=grid] tbody tr").nth(row).locator("td").nth(2).hover();
        await page.locator("#cell", { hasText: `${node} ↔ node-3: 12 % loss ${since}` }).waitFor();
        await page.getByRole("slider", { name: `History of ${link}, bad ${since}` }).waitFor();
      }
      await readoutAt(page, firstMs + 45_000);
      await savePicture(page, "spread");
      // Node-5 has joined after the fault.
      const ended = ofHost(3, { ...LOSSY, sinceMs: firstMs, untilMs: NOW_MS - 60_000 });
      show({ hosts: 5, faultOf: (a, b) => (a === 5 || b === 5 ? undefined : ended(a, b)) });
      await eventually(async () => expect(await page.locator("[role=grid] td.was").count()).toBe(6));
    },
    { speed: 10 },
  );
}, 120_000);

test("web UI: on a phone, a node's figures stay beside its long name, and each panel can be closed", async () => {
  const stateOf = () => ({ hostDelay: { p50Us: 90, p95Us: 1_200 } });
  await withPage(
    {
      hosts: 3,
      nameOf: (host) => `${longName(host)}.eu-central-1.compute.internal`,
      stateOf,
      incidents: [lossOfNode3("0000aaaa", SINCE_MS)],
    },
    async (page, { url }) => {
      const { x, width } = await sizeOf(page, ".wide tbody td:nth-child(3)");
      expect(x + width).toBeLessThanOrEqual(DEVICES.phone.viewport.width);
      await page.locator(".wide").scrollIntoViewIfNeeded();
      await savePicture(page, "phone-long-names");
      await page.locator(".wide a").first().tap();
      expect(await page.locator(".details dl").innerText()).toMatch(
        /Latency\s[\d.]+ ms\sJitter\s[\d.]+ ms\sLoss\s0 %\sHost delay\s0\.090 ms, .*\sHow long a packet/,
      );
      await savePicture(page, "phone-node");
      await page.goto(`${url}#incident=0000aaaa`);
      await page.getByRole("heading", { name: "Incident 0000aaaa" }).waitFor();
      await page.getByRole("button", { name: "Close" }).tap();
      await page.waitForURL(`${url}#faults`);
    },
    { device: DEVICES.phone },
  );
}, 120_000);

const FRIDAY_MS = NOW_MS - 3 * 86_400_000;
const HELD = { node: "node-3", reason: "node-3 loses packets.", isDryRun: false };
const lossOfNode3 = (id: string, sinceMs: number, more: Partial<Incident> = {}): Incident => ({
  id,
  finding: { kind: "loss", scope: "host", level: "bad", nodes: ["node-3"], links: 4 },
  level: "bad",
  sinceMs,
  lastSinceMs: sinceMs,
  occurrences: 1,
  actions: [],
  ...more,
});

test("web UI: each incident has an address, and a fault that lasts has its silence command", async () => {
  const incidents = [
    lossOfNode3("0000aaaa", SINCE_MS),
    lossOfNode3("0000bbbb", FRIDAY_MS, {
      untilMs: FRIDAY_MS + 540_000,
      actions: [{ ...HELD, atMs: FRIDAY_MS + 120_000, what: "ineligible" }],
    }),
    lossOfNode3("0000cccc", FRIDAY_MS, { untilMs: FRIDAY_MS + 540_000, partOf: "0000bbbb" }),
  ];
  await withPage({ hosts: 5, faultOf: ofHost(3, LOSSY), incidents }, async (page, { url }) => {
    await page.getByRole("tab", { name: "Faults 2" }).click();
    expect(await page.locator(".faults code").allInnerTexts()).toEqual([
      expect.stringMatching(/^hypercore silence add node-3 --kind loss /),
    ]);
    await page.getByRole("link", { name: "node-3 loses packets", exact: true }).click();
    await page.getByRole("heading", { name: "Incident 0000aaaa" }).waitFor();
    expect(page.url()).toBe(`${url}#incident=0000aaaa`);
    await page.goto("about:blank");
    await page.goto(`${url}#incident=0000cccc`);
    await page.getByText("node-3: made ineligible.").waitFor();
    expect(await page.locator(".days").innerText()).toMatch(/^Incident 0000bbbb[^]*node-3 lost packets for 9 min\./);
    expect(await accessibilityViolations(page)).toEqual([]);
    await page.goto(`${url}#incident=0000dddd`);
    await page.getByText("No incident has the ID 0000dddd.").waitFor();
    await page.getByText("day", { exact: true }).click();
    await eventually(() => expect(page.url()).toBe(`${url}#faults&period=day`));
  });
}, 120_000);

test("web UI: the status line, the list, the panel and the charts give a fault its incident's times", async () => {
  const [sinceMs, untilMs] = [NOW_MS - 228_000, NOW_MS - 60_000];
  // The nodes have signed other times, as they do if their links notice a fault one after the other.
  const faultOf = ofHost(3, { ...SMALL_MTU, sinceMs: sinceMs - 45_000, untilMs: untilMs + 45_000 });
  const finding = { ...lossOfNode3("", 0).finding, kind: "large-packets" as const };
  const incidents = [lossOfNode3("0000aaaa", sinceMs, { untilMs, finding })];
  await withPage({ hosts: 5, faultOf, incidents }, async (page, { url }) => {
    await page.goto(`${url}#incident=0000aaaa`);
    const [since, until] = [sinceMs, untilMs].map((ms) => new Date(ms).toISOString().slice(11, 19));
    for (const part of ["h1", ".faults li", ".days dl"])
      await page.locator(part, { hasText: "about 2 min 48 s" }).getByText(`${since} to ${until} UTC`).waitFor();
    const width = await page.evaluate<number>("document.querySelector('.days path.bad').getBBox().width");
    // The chart reaches from five minutes before the fault until now.
    expect(Math.abs((width / 1_000) * 528 - 168)).toBeLessThan(6);
    await savePicture(page, "one-story");
  });
}, 120_000);

test("web UI: a fault's address gets its ID, and follows it into another incident, without a step for Back", async () => {
  const lossy = { hosts: 5, faultOf: ofHost(3, LOSSY) };
  await withPage(lossy, async (page, { url, show }) => {
    await page.getByRole("tab", { name: "Faults 1" }).click();
    await page.getByRole("link", { name: "node-3 loses packets" }).click();
    expect(page.url()).toBe(`${url}#fault=loss,${SINCE_MS},node-3`);
    show({ ...lossy, incidents: [lossOfNode3("0000aaaa", SINCE_MS)] });
    await page.reload();
    await page.waitForURL(`${url}#incident=0000aaaa`);
    const joined = [lossOfNode3("0000aaaa", SINCE_MS, { partOf: "0000bbbb" }), lossOfNode3("0000bbbb", SINCE_MS)];
    show({ ...lossy, incidents: joined });
    await page.waitForURL(`${url}#incident=0000bbbb`);
    await page.goBack();
    await page.getByRole("heading", { name: /^Around/ }).waitFor();
    expect(page.url()).toBe(`${url}#faults`);
  });
}, 120_000);

test("web UI: says so if an address names something that does not exist, and drops its unknown parts", async () => {
  await withPage(
    { hosts: 3, placement: { jobs: [], ranks: [1, 1, 1], statuses: [databaseOn(1, "a")] } },
    async (page, { url }) => {
      for (const [address, text] of [
        ["#node=node-9", "The cluster has no node node-9."],
        ["#link=node-1,%3Ci%3Ex", "The cluster has no node <i>x."],
        ["#fault=loss,1000,node-2", "This fault is no longer listed."],
        ["#policy=gone", "There is no policy gone."],
        ["#placement=gone", "The policy gone does not rank the nodes."],
      ] as const) {
        await page.goto(`${url}${address}&token=secret`);
        expect([address, await isInSight(page.getByText(text))]).toEqual([address, true]);
        expect(page.url()).toBe(url + address);
      }
    },
  );
}, 120_000);

test("web UI: a typed policy survives a change of tab and a reload", async () => {
  await withPage({ hosts: 3 }, async (page) => {
    const typed = page.getByRole("textbox", { name: "Policy" });
    await page.getByRole("tab", { name: "Try a policy" }).click();
    await page.getByLabel("Rank by").selectOption("Write your own");
    await typed.fill('{"name": "mine"');
    await page.getByRole("tab", { name: "Nodes" }).click();
    await page.getByRole("tab", { name: "Try a policy" }).click();
    expect(await typed.inputValue()).toBe('{"name": "mine"');
    await page.reload();
    expect(await typed.inputValue()).toBe('{"name": "mine"');
  });
}, 120_000);

test("web UI: a ranking is marked as old once its policy's text changes, and a long error stays within the page", async () => {
  await withPage({ hosts: 3 }, async (page) => {
    await page.getByRole("tab", { name: "Try a policy" }).click();
    await page.getByLabel("Rank by").selectOption("Write your own");
    await page.getByRole("cell", { name: "node-3", exact: true }).waitFor();
    const oldNote = page.getByText("This result is old.");
    expect(await oldNote.count()).toBe(0);
    const field = `\`a\`${"b".repeat(500)}`;
    await page.getByRole("textbox", { name: "Policy" }).fill(JSON.stringify({ version: 2, [field]: 1 }));
    await oldNote.waitFor();
    await page.getByRole("button", { name: "Rank the nodes" }).click();
    await page.locator("p.bad", { hasText: "`a`bbb" }).waitFor();
    expect([await oldNote.count(), await cutOffTexts(page)]).toEqual([0, []]);
  });
}, 120_000);

test("web UI: each tab says in plain words what it could not read or update", async () => {
  await withPage({ hosts: 3, placement: { jobs: [], ranks: [1, 1, 1], statuses: [] } }, async (page) => {
    const expectNote = async (tab: string, text: RegExp): Promise<void> => {
      await page.getByRole("tab", { name: tab }).click();
      await page.getByRole("tabpanel").locator(".note", { hasText: text }).waitFor();
    };
    await page.getByRole("tab", { name: "Placement" }).click();
    await page.locator(".lead").waitFor();
    await page.route(/\/(incidents|page\/(placement|bill|policies))/, (route) => route.abort("connectionrefused"));
    await expectNote(
      "Placement",
      /^Not up to date\. The last update of the jobs was at \S+ UTC\. The server of this page/,
    );
    await savePicture(page, "old-placement");
    await expectNote("Faults", /^Not up to date\. The last update of the incidents was at \S+ UTC\./);
    await expectNote("Traffic", /^Could not read this month's traffic\. The server of this page does not answer\.$/);
    await expectNote("Try a policy", /^Could not read the stored policies\./);
    expect(await accessibilityViolations(page)).toEqual([]);
  });
}, 120_000);

test("web UI: without a credential, shows the nodes, and says in the other tabs how to see the jobs", async () => {
  await withPage({ hosts: 3, hasPrivateReads: true }, async (page) => {
    expect(await page.locator("[role=tabpanel] tbody tr").count()).toBe(3);
    for (const name of ["Workloads", "Traffic", "Placement", "Try a policy"]) {
      await page.getByRole("tab", { name, exact: true }).click();
      await eventually(async () =>
        expect(await page.getByRole("tabpanel").innerText()).toMatch(/^This cluster has ACLs.* run hypercore ui .*$/),
      );
    }
    await savePicture(page, "no-credential");
  });
}, 120_000);

test("web UI: says that the sidecar is starting, and keeps the last state marked as old", async () => {
  await withPage(
    { hosts: 4 },
    async (page, { show }) => {
      show({ hosts: 0 });
      await page.getByRole("heading", { name: /^The sidecar is still starting\..* shows the state at/ }).waitFor();
      expect(await page.locator("[role=grid].old tbody tr").count()).toBe(4);
      expect(await page.getByRole("tabpanel").innerText()).toMatch(/^Not up to date\./);
      await savePicture(page, "starting");
      show({ hosts: 4 });
      await page.getByRole("heading", { name: /^All 6 links are good/ }).waitFor();
      expect(await page.locator(".note").count()).toBe(0);
    },
    { speed: 10 },
  );
}, 120_000);

test("web UI: shows a silenced fault in grey, and what the leader does in Nomad", async () => {
  const untilMs = NOW_MS + 2 * 86_400_000;
  const shown: ShownCluster = {
    hosts: 5,
    faultOf: ofHost(3, LOSSY),
    silences: [
      { id: "1", mode: "silenced", target: { node: "node-3" }, kind: "loss", untilMs, reason: "cable ordered" },
    ],
    nomad: {
      leader: "node-2",
      mode: "on",
      ineligible: [{ ...HELD, sinceMs: SINCE_MS }],
      declined: [{ ...HELD, sinceMs: SINCE_MS, what: "stays", reason: "No node has room." }],
      actions: [{ ...HELD, atMs: SINCE_MS, what: "ineligible" }],
    },
  };
  await withPage(shown, async (page) => {
    await page.getByRole("cell", { name: /silenced.*, ineligible$/ }).waitFor();
    expect(await page.locator("[role=grid] td.silenced").count()).toBe(8);
    expect(await page.locator("header.bad, header.good, td.bad, path.bad:not([d=''])").count()).toBe(0);
    await page.getByRole("tab", { name: "Faults 1" }).click();
    const until = new Date(untilMs).toISOString().slice(0, 10);
    expect(await page.locator(".faults .silenced").innerText()).toMatch(new RegExp(`until ${until}.*: cable ordered$`));
    for (const colorScheme of ["light", "dark"] as const) {
      await page.emulateMedia({ colorScheme });
      expect(await accessibilityViolations(page)).toEqual([]);
    }
    await page.getByRole("tab", { name: "Placement" }).click();
    expect(await page.getByRole("tabpanel").innerText()).toMatch(
      /node-2 is the placement leader[^]*node-3 is held ineligible[^]*No node has room\.[^]*made ineligible/,
    );
  });
}, 120_000);

test("web UI: updated values do not shift the layout", async () => {
  const places = (page: Page): Promise<string[]> =>
    page.evaluate(
      "[...document.querySelectorAll('th, td, .days svg')].map((part) => { const { x, y } = part.getBoundingClientRect(); return x.toFixed() + ' ' + y.toFixed(); })",
    );
  await withPage({ hosts: 5, faultOf: ofHost(3, SLOW) }, async (page, { show }) => {
    const before = await places(page);
    show({ hosts: 5, faultOf: ofHost(3, { ...SLOW, rttUs: 142_000 }) });
    await page.getByRole("cell", { name: "142 ms", exact: true }).waitFor();
    expect(await places(page)).toEqual(before);
  });
}, 120_000);

/**
 * Counts the JavaScript objects on the page's heap. The browser's own objects are excluded, because its frame timings
 * accumulate.
 */
async function countHeapObjects(session: CDPSession): Promise<number> {
  const parts: string[] = [];
  const add = ({ chunk }: { chunk: string }): unknown => parts.push(chunk);
  session.on("HeapProfiler.addHeapSnapshotChunk", add);
  await session.send("HeapProfiler.takeHeapSnapshot");
  session.off("HeapProfiler.addHeapSnapshotChunk", add);
  const { snapshot, nodes } = JSON.parse(parts.join("")) as {
    snapshot: { meta: { node_fields: string[]; node_types: [string[]] } };
    nodes: number[];
  };
  const { node_fields: fields, node_types: types } = snapshot.meta;
  const counted = ["object", "array", "closure", "string"].map((type) => types[0].indexOf(type));
  return nodes.filter((value, i) => i % fields.length === fields.indexOf("type") && counted.includes(value)).length;
}

test("web UI: does not leak memory over hundreds of updates", async () => {
  await withPage(
    { hosts: 5 },
    async (page, { show, hold, states }) => {
      // Up to six earlier histories are alive at any moment. Full ones have hundreds of objects each, which would hide a small leak.
      const steps = [{ sinceMs: NOW_MS - 30_000, untilMs: NOW_MS, latencyUs: 500, lossRatio: 0 }];
      await page.route(/\/page\/day\?/, (route) => route.fulfill({ json: { steps } }));
      await page.reload();
      const session = await page.context().newCDPSession(page);
      const says = (text: string) =>
        eventually(async () => expect(await page.locator(".who").innerText()).toBe(text), { timeoutMs: 60_000 });
      const heapObjectsAfter = async (more: number): Promise<number> => {
        const enough = states() + more;
        hold(false);
        show({ hosts: 5, faultOf: ofHost(3, SLOW) });
        await says("node-3 is slow.");
        await eventually(() => expect(states()).toBeGreaterThan(enough), { timeoutMs: 120_000 });
        // Once this last state is shown, all earlier states have arrived.
        hold(true);
        show({ hosts: 5 });
        await says("All 10 links are good.");
        // The histories of the three slowest links must have loaded too.
        await page.locator(".charts li:nth-child(4) .plot[aria-valuetext^=Median]").waitFor();
        return countHeapObjects(session);
      };
      // About every other count includes one earlier render of 880 objects. That comes and goes, whereas a leak stays.
      const before = Math.min(await heapObjectsAfter(100), await heapObjectsAfter(10));
      let after = await heapObjectsAfter(400);
      for (let counts = 1; counts < 10 && after - before >= 200; counts += 1) after = await heapObjectsAfter(10);
      expect(after - before).toBeLessThan(200);
    },
    { speed: 1_000 },
  );
}, 400_000);

test("web UI: reports a lost connection, and marks all values as stale", async () => {
  await withPage({ hosts: 5 }, async (page, { close }) => {
    await close();
    await eventually(
      async () =>
        expect(await page.locator(".who").innerText()).toMatch(/^This page has not been updated for \d+ s\.$/),
      {
        timeoutMs: 60_000,
      },
    );
    expect(await page.title()).toBe("No updates");
    expect(await page.locator("[role=grid].old").count()).toBe(1);
    expect(await accessibilityViolations(page)).toEqual([]);
  });
}, 90_000);

describe("web UI, tab Placement", () => {
  const api = { id: "api", hosts: [1, 3, 3, 4], count: 3 };
  const inTwoZones = (placement: Partial<ShownPlacement>): ShownCluster => ({
    hosts: 4,
    zoneOf: (host) => (host < 3 ? "zone-a" : "zone-b"),
    placement: { jobs: [], ranks: [3, 3, 1, 1], statuses: [databaseOn(4, "zone-b")], ...placement },
  });
  const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true }).waitFor();
  const openTab = (page: Page) => page.getByRole("tab", { name: "Placement" }).click();

  /** Every tenth job is uneven, and every fiftieth cannot move. The first 50 have been moved. */
  function manyJobs(length: number): Partial<ShownPlacement> {
    const jobs = Array.from({ length }, (_, i) => ({
      id: `job-${i}`,
      hosts: i % 10 === 0 ? [1, 2] : [1, 3],
      policy: null,
      group: { EphemeralDisk: { Sticky: i % 50 === 0 } },
    }));
    const move = { what: "followed", node: "node-2", destination: "node-3", goal: "spread", outcome: "done" } as const;
    const actions = jobs.slice(0, 50).map(({ id: jobId }, i) => ({
      ...move,
      atMs: NOW_MS - i,
      namespace: "default",
      jobId,
      group: "g",
      reason: "",
      isDryRun: false,
    }));
    return { jobs, statuses: [], racks: ["zone-a", "zone-a", "zone-b", "zone-b"], ledger: { actions } };
  }

  async function expectAccessible(page: Page): Promise<void> {
    for (const [colorScheme, width] of [
      ["light", 320],
      ["dark", 1_280],
    ] as const) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      expect(await accessibilityViolations(page)).toEqual([]);
      expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(width);
    }
  }

  test("says which ranks are borrowed", async () => {
    await withPage(inTwoZones({ jobs: [api], ranks: [3, 3, 1, 1, 1], borrowers: [3, 5] }), async (page, { url }) => {
      await page.goto(`${url}#placement`);
      await page.locator(".node").first().waitFor();
      const borrowers = page.locator(".node", { hasText: "rank 1: best, provisional" }).locator("strong");
      expect((await borrowers.allInnerTexts()).sort()).toEqual(["node-3", "node-5"]);
    });
  });

  test("opens by its address, and shows a move while it happens", async () => {
    const shop = { id: "shop", hosts: [3, 4, 4] };
    await withPage(
      inTwoZones({ jobs: [api, shop], ledger: { moves: [firstMove(api)] } }),
      async (page, { url, show }) => {
        await page.goto(`${url}#placement`);
        await heading(page, "6 of 6 allocations run beside primary.postgres in zone-b. One allocation is moving.");
        expect(await page.locator(".home .zone-head").innerText()).toMatch(
          /^zone-b\s+0\.34 ms to the database\s+primary\.postgres\s+on node-4$/,
        );
        expect(await page.locator(".node").first().innerText()).toMatch(
          /^node-1\s+rank 3: third choice\s+api moving to node-4$/,
        );
        await page.locator(".arrows path[d^=M]").waitFor();
        await expectAccessible(page);
        show(inTwoZones({ jobs: [{ ...api, hosts: [3, 3, 4] }, shop] }));
        await heading(page, "6 of 6 allocations run beside primary.postgres in zone-b.");
        await page.locator(".arrows path[d^=M]").waitFor({ state: "detached" });
      },
    );
  }, 120_000);

  test("leads with a pause, and a job whose name contains HTML stays text", async () => {
    const id = "<img src=x><i>api</i>";
    const following = { stays: [{ allocationId: allocationId(0, 0), code: "no-room", reason: "No room." }] };
    await withPage(
      inTwoZones({ jobs: [{ id, hosts: [1, 3, 4] }], ledger: { following }, pausedUntilMs: NOW_MS + 60_000 }),
      async (page) => {
        await openTab(page);
        await heading(
          page,
          `The job ${id} is blocked. Moves are paused. 2 of 3 allocations run beside primary.postgres in zone-b.`,
        );
        await page.getByText(/^Moves are paused until/).waitFor();
        await page.getByRole("row", { name: id }).getByText("blocked: no room").waitFor();
        await page.getByText(/^Add a client, or free CPU/).waitFor();
        expect(await page.locator(".allocations li").allInnerTexts()).toEqual([id, id, id]);
        expect(await page.locator(".placement :is(img, i)").count()).toBe(0);
      },
    );
  }, 120_000);

  test("leads with a failed move and an uneven job beside a policy, and finds a failover by its time", async () => {
    const group = { EphemeralDisk: { Sticky: true } };
    const jobs = [
      api,
      { id: "archive", hosts: [1, 3], policy: null, group },
      { id: "mail", hosts: [1, 2], policy: null },
      { id: "search", hosts: [1, 2], policy: null, meta: {} },
    ];
    const move = { ...firstMove(api), goal: "near", hasFailed: true };
    const ledger = {
      moves: [move],
      actions: [{ ...actionOf(move, false), destination: "node-4", outcome: "failed" as const }],
    };
    const movedAtMs = NOW_MS - 2_000_000;
    const failover = { selector: "postgres[tag=primary]", policies: [], count: 1, place: "in zone-b", movers: [] };
    const outcome = { atMs: NOW_MS, lines: ["0 of 1 job followed. 2 more needed no move. A pause held up the moves."] };
    const failovers = [{ ...failover, sinceMs: movedAtMs, movedAtMs, from: "node-1", node: "node-4", outcome }];
    const pauses = [{ sinceMs: movedAtMs - 60_000, untilMs: NOW_MS + 3_600_000, endedAtMs: NOW_MS - 60_000 }];
    const racks = ["zone-a", "zone-a", "zone-b", "zone-b"];
    await withPage(
      inTwoZones({
        jobs: [...jobs, { id: "web", hosts: [1, 3], policy: null }],
        racks,
        selected: ["default"],
        ledger,
        failovers,
        pauses,
      }),
      async (page) => {
        await openTab(page);
        await heading(
          page,
          "A move of api has failed. The jobs search and mail are uneven. 2 of 3 allocations run beside primary.postgres in zone-b.",
        );
        expect(await page.locator(".moves td:nth-child(5)").allInnerTexts()).toEqual([
          "too few near the database",
          "end of pause",
          "failover",
          "pause",
        ]);
        await page.setViewportSize({ width: 1_280, height: 1_700 });
        await savePicture(page, "placement-needs-a-person");
        await expectAccessible(page);
        await page.getByRole("searchbox").fill(formatUtcTime(movedAtMs, NOW_MS));
        expect(await page.locator(".moves td:is(:nth-child(3), :nth-child(4))").allInnerTexts()).toEqual([
          "node-1",
          "node-4",
        ]);
        await page.getByRole("searchbox").fill("");
        await page.setViewportSize({ width: 390, height: 3_000 });
        await savePicture(page, "placement-needs-a-person-phone");
      },
    );
  }, 120_000);

  test("keeps last night's moves, with their date, while there is no leader and Nomad cannot be read", async () => {
    const atMs = NOW_MS - (NOW_MS % 86_400_000) - 60_000;
    const move = { ...actionOf(firstMove(api), false), atMs, goal: "near", destination: "node-4" };
    const moved = { from: "rds-orders", node: "rds-orders", fromZone: "zone-a", toZone: "zone-b", place: "in zone-b" };
    const times = { sinceMs: atMs - 1, movedAtMs: atMs - 1, count: 1 };
    const outcome = { atMs, lines: ["1 of 2 jobs followed within 2 min."], near: { count: 2, total: 6 } };
    const behind = { count: 1, first: ["shop/cart"] };
    const failovers = [{ selector: "orders", policies: [], movers: [], ...moved, ...times, behind, outcome }];
    const ledger = { actions: [{ ...move, outcome: "done" as const }] };
    await withPage(inTwoZones({ ledger, failovers, isLeaderless: true, refused: /./ }), async (page, { url }) => {
      await page.goto(`${url}#placement=near-db`);
      await heading(page, "There is no placement leader. The jobs cannot be read.");
      await page.getByText(/^Without a leader/).waitFor();
      expect(await page.locator(".moves tbody tr").allInnerTexts()).toEqual([
        expect.stringMatching(/^\d{4}-\d\d-\d\d 23:59:00\sapi\snode-1\snode-4\s.*done$/),
        expect.stringMatching(/\sorders\szone-a\szone-b\sfailover\s.* 2 of 6 near\. shop\/cart did not follow\.$/),
      ]);
      await page.setViewportSize({ width: 1_280, height: 1_400 });
      await savePicture(page, "placement-no-leader");
      await expectAccessible(page);
    });
  }, 120_000);

  test("takes an ended pause out of the status line, and blames no failover that is long past", async () => {
    const stateOf = () => ({ pause: { untilMs: NOW_MS + 3_600_000, isConfirmed: true } });
    await withPage({ ...inTwoZones({ jobs: [api], ranks: [1, 1, 5, 5] }), stateOf }, async (page) => {
      const paused = page.getByText(/Moves are paused until/);
      await paused.waitFor();
      await openTab(page);
      await page.getByText("No node near the database has the best rank.", { exact: true }).waitFor();
      await paused.waitFor({ state: "detached" });
    });
  }, 120_000);

  test("puts the blocked jobs of 200 first, filters all its parts, and is linked from the tab Faults", async () => {
    await withPage(inTwoZones(manyJobs(200)), async (page) => {
      await page.getByRole("tab", { name: "Faults" }).click();
      await page.getByRole("link", { name: "See which allocations IBRL has moved" }).click();
      expect(await isInSight(page.getByRole("heading", { name: "Moves 50" }))).toBe(true);
      await heading(page, "4 jobs are blocked. 20 jobs are uneven.");
      const states = await page.locator(".jobs tr:not(.remedy) td:last-child").allInnerTexts();
      expect(states.slice(3, 5)).toEqual(["blocked: sticky disk", "waits: no move planned"]);
      await expectAccessible(page);
      await page.getByRole("searchbox").fill("job-47");
      expect(await page.locator(".jobs td, .allocations li").allInnerTexts()).toEqual([
        "job-47",
        "job-47",
        "job-47",
        "zone-a: 1, zone-b: 1",
        "even",
        "nothing to do",
      ]);
      expect(await page.locator(".moves td:not(:first-child)").allInnerTexts()).toEqual([
        "job-47",
        "node-2",
        "node-3",
        "uneven spread",
        "done",
      ]);
    });
  }, 120_000);

  test("names a fault of the database's own host, and leads with frozen ranks", async () => {
    const fault = { what: "loss", sinceMs: NOW_MS - 120_000, lossRatio: 0.3 } as const;
    const lossy: ShownCluster = {
      ...inTwoZones({ statuses: [databaseOn(5, "zone-b")], hostWithoutNomad: 5 }),
      hosts: 5,
      faultOf: (a, b) => (a === 5 || b === 5 ? fault : undefined),
    };
    await withPage(lossy, async (page, { show }) => {
      await openTab(page);
      await page.locator(".home").getByText("The database's host node-5 loses packets.").waitFor();
      show(inTwoZones({ jobs: [api], statuses: [{ policy: "near-db", problem: "It is gone.", warnings: [] }] }));
      await heading(page, "IBRL cannot update the ranks of the policy near-db.");
      await page.getByText("It is gone.").waitFor();
    });
  }, 120_000);

  test("draws one policy at a time, and shows README's commands for one without jobs", async () => {
    const jobs = [{ id: "video", hosts: [1, 3, 4], policy: "cost-optimized" }];
    const statuses = [databaseOn(4, "zone-b"), { policy: "cost-optimized", warnings: [] }];
    await withPage(inTwoZones({ jobs, statuses }), async (page) => {
      await openTab(page);
      await heading(page, "2 of 3 allocations run on the best nodes by policy cost-optimized.");
      expect(await page.getByText(/^price \$/).count()).toBe(4);
      await page.getByRole("combobox", { name: "Policy" }).selectOption("near-db");
      await heading(page, "primary.postgres is in zone-b. No job follows the policy near-db.");
      const readme = readFileSync(join(builtProject(), "README.md"), "utf8");
      for (const line of (await page.locator(".placement pre").innerText()).split("\n"))
        expect(readme).toContain(line.replace(/ +#.*/, ""));
      await expectAccessible(page);
    });
  }, 120_000);

  test("shows counts for 500 nodes, and opens a zone on a click", async () => {
    const ranks = Array.from({ length: 500 }, (_, i) => (i < 100 ? 1 : 3));
    const jobs = [{ id: "api", hosts: Array.from({ length: 30 }, (_, i) => 81 + i) }];
    const placement = { jobs, ranks, statuses: [databaseOn(1, "zone-1")] };
    await withPage({ hosts: 500, zoneOf: (host) => `zone-${Math.ceil(host / 100)}`, placement }, async (page) => {
      await openTab(page);
      await heading(page, "20 of 30 allocations run beside primary.postgres in zone-1.");
      expect(await page.locator(".home .node").innerText()).toMatch(/^100 nodes\s+rank 1: best\s+api × 20$/);
      await page.locator(".home").getByRole("button", { name: "Show 100 nodes" }).click();
      expect(await page.locator(".node").count()).toBe(104);
    });
  }, 120_000);

  test("polls only while it is visible", async () => {
    await withPage(inTwoZones({}), async (page) => {
      const requestsWithin = async (ms: number): Promise<number> => {
        const sinceMs = await page.evaluate<number>("performance.now()");
        await page.waitForTimeout(ms);
        return page.evaluate(
          `performance.getEntries().filter((one) => one.name.includes("/page/placement") && one.startTime > ${sinceMs}).length`,
        );
      };
      const setHidden = (value: boolean) =>
        page.evaluate(`void Object.defineProperty(document, "hidden", { value: ${value}, configurable: true })`);
      await setHidden(true);
      await openTab(page);
      expect(await requestsWithin(3_000)).toBe(0);
      await setHidden(false);
      await eventually(async () => expect(await requestsWithin(3_000)).toBeGreaterThan(0));
      await page.getByRole("tab", { name: "Nodes" }).click();
      expect(await requestsWithin(3_000)).toBe(0);
    });
  }, 120_000);
});
