/**
 * Delays a link between real sidecars, lets it lose packets, repairs it, and reads those times in the web UI's charts. The
 * link's ends are the only nodes of their zones. Set HYPERCORE_PICTURES to a directory to save screenshots there.
 */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import { RECENT_STEP_MS } from "../../src/sidecar/probe/links/recent-steps.js";
import { cutOffTexts, type Device, DEVICES, launchBrowser, readoutAt, savePicture } from "../harness/browser.js";
import { eventually } from "../harness/cluster.js";
import { drop, PROBE_PORT, repair } from "../harness/lab-faults.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab ?? missing("chromium"));
const TIMEOUT_MS = 900_000;
const WAIT = { timeoutMs: 120_000, everyMs: 1_000 };
const DELAY_MS = 25;
/** Drops each probe whose sequence number is a multiple of 4, so that every step has lost the same share. */
const EVERY_FOURTH_PROBE = `udp dport ${PROBE_PORT} @th,88,8 & 3 == 0`;
const UI_PORT = 8_080;
const ZONES = ["east", "west", "north"];
/** The test's phases begin with these steps of 30 s. */
const STEPS = { delay: 1, repaired: 4, loss: 5, healed: 11, end: 13 };

interface PastLinks {
  period: { sinceMs: number; untilMs: number };
  faults: object[];
}

let lab: Lab;
let browser: Browser;
let [first, second] = [] as unknown as [Host, Host];
let startMs: number;

const stepMs = (step: number): number => startMs + step * RECENT_STEP_MS;
const isNear = (value = NaN, truth: number): boolean => Math.abs(value - truth) <= truth / 5;
const untilStep = (step: number) => sleep(Math.max(0, stepMs(step) - Date.now()));

async function open(port: number, device: Device, fragment = "#link=host-1%2Chost-2"): Promise<Page> {
  const page = await browser.newPage(DEVICES[device]);
  page.setDefaultTimeout(WAIT.timeoutMs);
  await page.goto(`http://${await first.space.forward(port, "127.0.0.1")}/${fragment}`);
  await page.locator("main").waitFor();
  return page;
}

beforeAll(async () => {
  if (whyNoLab ?? missing("chromium")) return;
  const before = (host: Host) => void (host.consul["node_meta"] = { zone: ZONES[host.number - 1] });
  [lab, browser] = [await Lab.start(ZONES.length, { before }), await launchBrowser("--disable-gpu")];
  [first, second] = lab.hosts as [Host, Host];
  startMs = (Math.floor(Date.now() / RECENT_STEP_MS) + 2) * RECENT_STEP_MS;
  await untilStep(STEPS.delay);
  await first.delay(DELAY_MS, second);
  await untilStep(STEPS.repaired);
  await first.delay(0);
  await untilStep(STEPS.loss);
  await drop([[first], [second]], EVERY_FOURTH_PROBE);
  // The sidecar reads the other nodes' records during the loss, and not again after it.
  await untilStep(STEPS.healed - 1);
  const page = await open(8_001, "desktop", "");
  await page.getByRole("heading", { name: /loses packets/ }).waitFor();
  await savePicture(page, "charts-during-loss");
  await page.close();
  await untilStep(STEPS.healed);
  await repair([first, second]);
  await untilStep(STEPS.end);
}, TIMEOUT_MS);

afterAll(async () => {
  await browser?.close();
  await lab?.end();
}, TIMEOUT_MS);

test(
  "a `hypercore ui` that starts later has no data for the link, and says which nodes do",
  async () => {
    const command = [process.execPath, join(first.project, "bin/run.js"), "ui", `--port=${UI_PORT}`];
    await first.space.start("ui", "env", `TMPDIR=${lab.folder.path}`, ...command);
    const page = await eventually(() => open(UI_PORT, "desktop", "#link=host-1,host-2&period=hour"), WAIT);
    expect(await readoutAt(page, stepMs(STEPS.delay + 0.5))).toMatch(/^\S+: no data/);
    await page.getByText("The sidecar on host-1 or host-2 has this link's whole history").waitFor();
    await savePicture(page, "charts-later-ui");
    await page.close();
  },
  TIMEOUT_MS,
);

test(
  "a page that is opened during an outage of Consul does not show the ended loss as lasting",
  async () => {
    await eventually(
      async () => expect((await second.run("cluster", "faults")).stdout).toMatch(/lost packets for/),
      WAIT,
    );
    await first.agent.stop();
    await sleep(10_000);
    const page = await open(8_001, "desktop", "#faults");
    await page.getByRole("heading", { name: /^Consul does not answer\. .*values are up to \d+ min old/ }).waitFor();
    await page.locator(".faults li", { hasText: "lost packets for" }).waitFor();
    await savePicture(page, "charts-consul-outage");
    expect(await page.locator(".faults li", { hasText: "to now" }).allInnerTexts()).toEqual([
      expect.stringContaining("Consul does not answer"),
    ]);
    await page.close();
    await first.agent.start();
    await first.agent.waitReady();
  },
  TIMEOUT_MS,
);

test.each(["desktop", "phone"] as const)(
  "on a %s, the sidecar's chart gives the delay and the loss within a fifth, and the usual values around them",
  async (device) => {
    const page = await open(8_001, device);
    for (let step = 0; step < STEPS.end; step += 1) {
      const text = await readoutAt(page, stepMs(step + 0.5), device);
      const [, latencyMs, lossPercent] = (/, 30 s: ([\d.]+) ms .* ([\d.]+) % loss/.exec(text) ?? []).map(Number);
      const [isDelayed, isLossy] = [
        step >= STEPS.delay && step < STEPS.repaired,
        step >= STEPS.loss && step < STEPS.healed,
      ];
      // A change takes a moment, in which it can cost a probe or two.
      const sparePercent = Object.values(STEPS).includes(step) ? 7 : 0;
      expect({
        step,
        text,
        isLatencyTrue: isDelayed ? isNear(latencyMs, DELAY_MS) : (latencyMs ?? NaN) < 1,
        isLossTrue: isLossy ? isNear(lossPercent, 25) : (lossPercent ?? NaN) <= sparePercent,
      }).toEqual({ step, text, isLatencyTrue: true, isLossTrue: true });
    }
    await readoutAt(page, stepMs(STEPS.loss + 2.5), device);
    expect(await cutOffTexts(page)).toEqual([]);
    await savePicture(page, `charts-link-${device}`);
    await page.close();
  },
  TIMEOUT_MS,
);

test(
  "the later `hypercore ui` and `cluster links --at` give the delay and the loss between the link's zones",
  async () => {
    const [delayedAtMs, lossyAtMs] = [stepMs(STEPS.delay + 1.5), stepMs(STEPS.loss + 3)];
    const past = await eventually(
      async () => {
        const at = new Date(lossyAtMs).toISOString();
        const answer = await second.json<PastLinks>("cluster", "links", "--by=zone", `--at=${at}`);
        expect(answer.period).not.toBeNull();
        return answer;
      },
      { timeoutMs: 480_000, everyMs: 10_000 },
    );
    expect(past.faults).toContainEqual(expect.objectContaining({ kind: "loss", scope: "link" }));
    const { sinceMs, untilMs } = past.period;
    const lossyMs = Math.min(untilMs, stepMs(STEPS.healed)) - Math.max(sinceMs, stepMs(STEPS.loss));
    const droppedPercent = (25 * lossyMs) / (untilMs - sinceMs);

    const page = await open(UI_PORT, "desktop", "#period=hour");
    const chart = page.locator(".zone-history");
    await chart.getByLabel("Zones", { exact: true }).selectOption("east ↔ west");
    const read = async (atMs: number, pattern: RegExp, truth: number) => {
      const text = await readoutAt(chart, atMs);
      expect({ text, truth, isTrue: isNear(Number(pattern.exec(text)?.[1]), truth) }).toEqual({
        text,
        truth,
        isTrue: true,
      });
    };
    await eventually(() => read(delayedAtMs, /worst ([\d.]+) ms/, DELAY_MS), WAIT);
    await eventually(() => read(lossyAtMs, /worst ([\d.]+) %/, droppedPercent), WAIT);
    await savePicture(page, "charts-zones");
    await chart.getByLabel("Zones", { exact: true }).selectOption("east ↔ north");
    await eventually(async () => expect(await readoutAt(chart, lossyAtMs)).toMatch(/: 0\.\d+ ms .* 0 % loss/), WAIT);
    await page.close();
  },
  TIMEOUT_MS,
);
