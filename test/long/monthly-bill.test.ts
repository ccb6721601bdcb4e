/**
 * Sends known numbers of bytes from jobs under two tariffs, and checks the bills of two months across a restart,
 * a key rotation, the month's end and a destroyed node. The third node runs the last release.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { HOUR_MS, startOfMonth } from "../../src/base/text/time-text.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { cutOffTexts, DEVICES, isInSight, launchBrowser, savePicture } from "../harness/browser.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { tariffFlags } from "../harness/tariffs.js";
import { nomadJob } from "../harness/nomad-job.js";

const WAIT = { timeoutMs: 180_000, everyMs: 3_000 };
const TIMEOUT_MS = 600_000;
const PUBLIC_ADDRESS = "203.0.113.4";
const PORT = 28_090;
const PERIOD_MS = 8_000;
const MIB = 2 ** 20;
/** The server responds with as many MiB as the path says. */
const SERVER = `require("http").createServer((request, response) =>
  request.resume().on("end", () => response.end(Buffer.alloc(request.url.slice(1) * ${MIB})))).listen(${PORT})`;
const TARIFFS = [tariffFlags("AWS"), tariffFlags("Google Cloud"), ["--beacon-price=0.05"]];
const MONTH_END_MS = startOfMonth(Date.now(), 2);
const LAST_MONTH = ["--since=last-month", "--until=this-month"];

const test = testUnless(whyNoLab ?? missing("nft", "curl", "chromium") ?? whyNoRelease(LAST_RELEASE));
let folder: RunFolder;
let lab: Lab;
let aws: Host;
let google: Host;
let old: Host;
let offsetMs = 0;

const labNowMs = () => Date.now() + offsetMs;
const usage = (...flags: string[]) => aws.json<UsageDocument>("cluster", "usage", ...flags);
const curl = (...args: string[]) => ["curl", "-sfm", "60", "--noproxy", "*", "-o", "/dev/null", ...args] as const;
const request = (host: Host, path: string, ...args: string[]) =>
  host.router.exec(...curl(...args, "--interface", PUBLIC_ADDRESS, `http://${host.address}:${PORT}/${path}`));

function setClocks(atMs: number): void {
  offsetMs = Math.round((atMs - Date.now()) / 1_000) * 1_000;
  for (const host of lab.hosts) host.setClock(`+${offsetMs / 1_000}`);
}

async function runJob(host: Host, ID: string): Promise<void> {
  const Job = nomadJob(ID, [process.execPath, "-e", SERVER], {
    node: host.name,
    group: { Networks: [{ ReservedPorts: [{ Label: "http", Value: PORT }] }] },
    task: { Resources: { CPU: 100, MemoryMB: 600 } },
  });
  await aws.space.exec(...curl("-d", JSON.stringify({ Job }), "http://127.0.0.1:4646/v1/jobs"));
}

async function untilCounting(): Promise<void> {
  for (const host of lab.hosts)
    await eventually(async () => {
      await request(host, "0");
      expect(await host.space.exec("nft", "list", "ruleset")).toContain(`${host.address} . ${PORT} counter`);
    }, WAIT);
  await sleep(PERIOD_MS); // Counting begins with a counter's first read.
}

/** Two jobs each send `mib` and receive 16 MiB, and each of their hosts sends 16 MiB outside any job. */
async function send(mib: number): Promise<void> {
  for (const host of [aws, google]) {
    const body = ["--data-binary", `@${join(folder.path, "upload")}`];
    await request(host, `${mib}`, ...body);
    await host.space.exec(...curl(...body, `http://${PUBLIC_ADDRESS}:${PORT}/0`));
  }
}

/** Checks the dollars of both jobs and both nodes, for uploads of this many MiB. */
async function expectBill(range: readonly string[], jobMib: number, remainderMib: number): Promise<void> {
  const [jobs, nodes] = await Promise.all([
    usage(...range, "--by=node,job", "--no-remainder"),
    usage(...range, "--by=node", "--remainder", "--consul"),
  ]);
  for (const [document, mib] of [
    [jobs, jobMib],
    [nodes, jobMib + remainderMib],
  ] as const) {
    expect(document).toMatchObject({ rejected: [], broken: [] });
    for (const [host, usdPerGib] of [
      [aws, 0.09],
      [google, 0.12],
    ] as const) {
      const ratio =
        Number(document.rows.find(({ node }) => node === host.name)?.amountUsd) / ((usdPerGib * mib) / 1_024);
      expect(Math.abs(ratio - 1)).toBeLessThan(0.01);
    }
  }
}

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3, nomad: 3, consul: { node_meta: { zone: "a" } } });
  await lab.preventRetransmissions();
  folder = testRunFolder();
  [aws, google, old] = lab.hosts as [Host, Host, Host];
  old.project = await builtRelease(folder, LAST_RELEASE);
  writeFileSync(join(folder.path, "upload"), Buffer.alloc(16 * MIB));
  await aws.router.exec("ip", "address", "add", PUBLIC_ADDRESS, "dev", "eth0");
  await aws.router.start("internet", process.execPath, "-e", SERVER);
  for (const [i, host] of lab.hosts.entries()) {
    await host.space.exec("ip", "route", "add", PUBLIC_ADDRESS, "dev", "eth0");
    host.nomadConfig["client"] = { network_interface: "eth0" };
    host.flags = ["--traffic-meter=nft", "--proof-interval=2s", `--usage-period=${PERIOD_MS}ms`, ...TARIFFS[i]!];
  }
  setClocks(MONTH_END_MS - HOUR_MS);
  await Promise.all(lab.hosts.map((host) => host.start()));
  for (const [i, job] of ["api", "video", "legacy"].entries()) await runJob(lab.hosts[i]!, job);
  await untilCounting();
}, 2 * TIMEOUT_MS);

afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, TIMEOUT_MS);

test(
  "cluster usage: this release and the last one get the same amounts from each other's reports",
  async () => {
    const sinceMs = labNowMs() - PERIOD_MS;
    await send(40);
    await request(old, "20");
    const range = [`--since=${new Date(sinceMs).toISOString()}`, `--until=${new Date(labNowMs()).toISOString()}`];
    await eventually(async () => {
      const { bytesOut, amountUsd } = (await usage(...range)).total;
      expect(bytesOut).toBeGreaterThan(100 * MIB);
      for (const [host, project] of [
        [old, old.project],
        [aws, old.project],
        [old, aws.project],
      ] as const) {
        const { stdout } = await host.exec(
          process.execPath,
          join(project, "bin/run.js"),
          "cluster",
          "usage",
          "--json",
          "--remainder",
          ...range,
        );
        expect(JSON.parse(stdout)).toMatchObject({ rejected: [], total: { bytesOut, amountUsd } });
      }
    }, WAIT);
  },
  TIMEOUT_MS,
);

test(
  "cluster usage: bills both months within 1 % after a restart, a rotation and the loss of a node",
  async () => {
    await google.sidecar.stop();
    await expectBill(["--since=this-month"], 40, 16);
    expect(await google.run("identity", "rotate", "--state-dir", google.sidecar.stateFolder)).toMatchObject({
      code: 0,
    });
    await Promise.all([aws.sidecar.stop(), old.sidecar.stop()]);
    // KV keeps 24 periods, so the reports so far expire, and only the monthly totals have their traffic.
    setClocks(MONTH_END_MS - 26 * PERIOD_MS);
    await Promise.all(lab.hosts.map(({ sidecar }) => sidecar.restart(WAIT)));
    await untilCounting();
    await send(30);
    await sleep(MONTH_END_MS + PERIOD_MS - labNowMs());
    await send(50);
    await eventually(() => expectBill(["--since=this-month"], 50, 16), WAIT);

    for (const service of [google.sidecar, google.nomad, google.agent]) service?.kill("SIGKILL");
    await google.cut();
    await eventually(async () => {
      await aws.agent.request(`/v1/agent/force-leave/${google.name}`, { method: "PUT" });
      expect(await aws.agent.getText("/v1/catalog/nodes")).not.toContain(google.name);
    }, WAIT);
    for (const flag of ["--usage", "--pins"])
      expect(await aws.json("cluster", "prune", flag, "--state-dir", aws.sidecar.stateFolder)).toMatchObject({
        nodes: [],
      });

    await expectBill(LAST_MONTH, 70, 32);
    await expectBill(["--since=this-month"], 50, 16);
    await request(old, "20");
    await sleep(2 * PERIOD_MS);
    const both = await usage("--since=last-month", "--by=job");
    expect(both.months.map(({ node }) => node)).toEqual(expect.arrayContaining([aws.name, google.name]));
    expect(both.missing.flatMap(({ nodes, reason }) => nodes.map((node) => `${node} ${reason}`))).toEqual(
      expect.arrayContaining(["host-1 not-started", "host-1 gap", "host-2 left"]),
    );
    const legacy = both.rows.find(({ job }) => job === "legacy");
    expect(Number(legacy?.amountUsd) / ((0.05 * 40 * MIB) / 1e9)).toBeCloseTo(1, 1);
  },
  TIMEOUT_MS,
);

test(
  "web UI: shows this month's jobs, the dearest first, on a desktop and on a phone",
  async () => {
    const browser = await launchBrowser();
    try {
      const url = `http://${await aws.space.forward(8_001, "127.0.0.1")}/#traffic`;
      for (const device of ["desktop", "phone"] as const) {
        const page = await browser.newPage(DEVICES[device]);
        page.setDefaultTimeout(WAIT.timeoutMs);
        await page.goto(url);
        expect(await isInSight(page.locator(".bill table"))).toBe(true);
        expect(await page.locator(".bill tbody").innerText()).toMatch(
          /^video\s+\$0\.005[89].*api\s+\$0\.004[34].*\(remainder\)/s,
        );
        if (device === "phone") expect(await cutOffTexts(page)).toEqual([]);
        await savePicture(page, `${device}-traffic`);
      }
    } finally {
      await browser.close();
    }
  },
  TIMEOUT_MS,
);
