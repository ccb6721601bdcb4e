/**
 * Checks which nodes make a bill incomplete, and the price of a member in another region. The cluster has ACLs, a
 * dedicated server, two Nomad clients with sidecars, a database's host with only a Consul agent, and external nodes.
 */
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { eventually, quiet } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { tariffFlags } from "../harness/tariffs.js";

const WAIT = { timeoutMs: 60_000, everyMs: 3_000 };
const TIMEOUT_MS = 400_000;
const PERIOD_MS = 10_000;
const PORT = 28_090;
const MIB = 2 ** 20;
const SERVER = `require("http").createServer((_, response) => response.end(Buffer.alloc(${30 * MIB}))).listen(${PORT})`;
const MANAGEMENT_TOKEN = randomUUID();
const READER_TOKEN = randomUUID();

const test = testUnless(whyNoLab ?? missing("nft", "curl"));
let lab: Lab;
let server: Host;
let home: Host;
let away: Host;
let database: Host;
let since = "";

const put = (path: string, body: object = {}, method = "PUT") =>
  server.space.exec("curl", "-sSf", "-X", method, "-d", JSON.stringify(body), `http://127.0.0.1:8500/v1/${path}`);
const usage = (...flags: string[]) => home.json<UsageDocument>("cluster", "usage", since, "--remainder", ...flags);

/** A reader's token may not read the service `nomad-client`. */
async function usageAsReader(): Promise<UsageDocument> {
  const hypercore = [process.execPath, join(home.project, "bin/run.js")];
  const command = [...hypercore, "cluster", "usage", "--consul", "--json", "--remainder", since];
  return JSON.parse((await home.exec("env", `CONSUL_HTTP_TOKEN=${READER_TOKEN}`, ...command)).stdout) as UsageDocument;
}

function coverageOf({ total, missing: entries }: UsageDocument) {
  const lacks = entries.flatMap(({ nodes, reason }) => nodes.map((node) => `${node} ${reason}`));
  return { incomplete: total.incomplete, lacks };
}

async function expectLacks(...lacks: string[]): Promise<void> {
  await eventually(async () => {
    for (const document of [await usage(), await usage("--consul")])
      expect(coverageOf(document)).toEqual({ incomplete: lacks.length > 0, lacks });
  }, WAIT);
}

beforeAll(async () => {
  const tokens = { initial_management: MANAGEMENT_TOKEN, default: MANAGEMENT_TOKEN };
  lab = await Lab.start(0, { spare: 4, consul: { acl: { enabled: true, default_policy: "deny", tokens } } });
  [server, home, away, database] = lab.hosts as [Host, Host, Host, Host];
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  for (const host of [server, home, away]) host.placeWith(nomad.path, { isClient: host !== server });
  for (const host of [server, database]) host.hasSidecar = false;
  for (const host of lab.hosts) host.consul["node_meta"] = { zone: host.name };
  for (const host of [home, away])
    host.flags = [
      "--beacon-events=off",
      "--traffic-meter=nft",
      "--proof-interval=2s",
      `--usage-period=${PERIOD_MS}ms`,
      `--beacon-ranges=region:home=${home.address},region:home=${database.address},region:away=${away.address}`,
      ...tariffFlags("Google Cloud").map((flag) => flag.replace("-to=", "-to=home=0.05/GiB,away=0.08/GiB,")),
    ];
  await Promise.all(lab.hosts.map((host) => host.start()));

  await put("catalog/register", { Node: "rds-orders", Address: "db.example.com", Service: { Service: "orders" } });
  await put("catalog/register", { Node: "appliance", ID: randomUUID(), Address: "192.0.2.9" });
  await put("catalog/register", { Node: "hypercore-ibrl-controller", Address: "127.0.0.1" });
  await put("acl/policy", { Name: "reader", Rules: (await home.run("acl", "render", "--role=reader")).stdout });
  await put("acl/token", { SecretID: READER_TOKEN, Policies: [{ Name: "reader" }] });
}, TIMEOUT_MS);

// Each test has its own range, because KV keeps only 24 periods. The first one begins after the start of the meters.
beforeEach(async () => {
  await sleep(3 * PERIOD_MS);
  since = `--since=${new Date((Math.floor(Date.now() / PERIOD_MS) - 1) * PERIOD_MS).toISOString()}`;
}, TIMEOUT_MS);

afterAll(() => lab?.end(), TIMEOUT_MS);

test(
  "cluster usage: a member in another region has that region's price, and one in the same region its zone's",
  async () => {
    await home.space.start("server", process.execPath, "-e", SERVER);
    for (const { space } of [away, database])
      await eventually(() => space.exec("curl", "-sf", "--noproxy", "*", "-o", "/dev/null", `${home.address}:${PORT}`));
    await eventually(async () => {
      const { rows } = await usage("--by=destination", `--node=${home.name}`);
      const usdPerGib = (name: string) =>
        (Number(rows.find(({ destination }) => destination === name)?.amountUsd) * 1_024) / 30;
      expect(usdPerGib("away")).toBeCloseTo(0.08, 2);
      expect(usdPerGib("other-zone")).toBeCloseTo(0.01, 2);
    }, WAIT);
  },
  TIMEOUT_MS,
);

test(
  "cluster usage: a bill is complete without the reports of nodes that run no jobs",
  async () => {
    await expectLacks();
    expect(coverageOf(await usageAsReader())).toEqual({ incomplete: true, lacks: [`${database.name} no-reports`] });
    await database.agent.stop();
    await eventually(async () => expect(coverageOf(await usageAsReader()).incomplete).toBe(false), WAIT);
    expect((await usageAsReader()).scope.assumedJobless).toEqual([server.name]);
    expect((await usage()).scope.assumedJobless).toEqual([]);
  },
  TIMEOUT_MS,
);

test(
  "cluster usage: a stopped sidecar, lost reports and a Nomad client without a sidecar each mark the bill",
  async () => {
    await away.sidecar.stop();
    await expectLacks(`${away.name} stopped`);
    await put(`kv/ibrl/v1/usage/dc1/${away.name}/?recurse`, {}, "DELETE");
    await expectLacks(`${away.name} no-reports`);
    await put(`kv/ibrl/v1/pins/dc1/${away.name}`, {}, "DELETE");
    await expectLacks(`${away.name} no-reports`);
    expect(coverageOf(await usageAsReader()).lacks).toEqual([`${away.name} no-reports`]);
  },
  TIMEOUT_MS,
);
