/**
 * Sends known bytes from Docker jobs, bridge jobs and the hosts under two tariffs of the manual, and checks the dollars
 * across a restart, a month's end and a destroyed node. The "internet" is a third network namespace.
 */
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { readStatementsFromStateDir } from "../../src/cli/usage/usage-statements.js";
import { type UsageDocument, usageDocument } from "../../src/cli/usage/usage.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { type DockerEngine, whyNoDocker } from "../harness/docker-engine.js";
import { libfaketime, Lab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { metric, sidecarOf } from "../harness/observe.js";
import { dashboardQueries, startPrometheus } from "../harness/prometheus.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { tariffFlags } from "../harness/tariffs.js";
import { nomadJob } from "../harness/nomad-job.js";

const WAIT = { timeoutMs: 120_000, everyMs: 1_000 };
const TIMEOUT_MS = 400_000;
const GIB = 2 ** 30;
const [UPLOAD_BYTES, DOWNLOAD_BYTES] = [40_000_000, 25_000_000];
const [INTERNET, STORAGE] = ["203.0.113.4", "198.51.100.4"];
const IMAGE = "127.0.0.1:1/node:1";
/** The prices are in dollars per GiB, sent and received. node-1 is on AWS, and node-2 on Google Cloud. */
const PRICES = [
  { internet: [0.09, 0], storage: [0.02, 0.02], zone: [0.01, 0.01] },
  { internet: [0.12, 0], storage: [0.02, 0], zone: [0.01, 0] },
] as const;
const NODES = [0, 1] as const;
type NodeIndex = (typeof NODES)[number];
const MONTH_END_MS = Date.parse(new Date().toISOString().slice(0, 7));
/** The program exchanges bytes with the host in its second argument at its start, and with HOST on `GET /HOST`. */
const PROGRAM = `const http = require("http"), [port, first] = process.argv.slice(1);
  const exchange = (host) => new Promise((done) => http
    .request({ host, port: 28000, method: "POST", agent: false }, (reply) => reply.resume().on("end", done))
    .end(Buffer.alloc(${UPLOAD_BYTES})));
  process.on("SIGTERM", () => process.exit());
  Promise.resolve(first && exchange(first)).then(() => port > 0 && http.createServer(async (request, reply) => {
    if (request.method === "POST") return request.resume().on("end", () => reply.end(Buffer.alloc(${DOWNLOAD_BYTES})));
    if (request.url !== "/") await exchange(request.url.slice(1));
    reply.end();
  }).listen(port));`;

const skipReason =
  missing("nft", "sysctl", "curl", "faketime", "prometheus", "/usr/lib/cni/bridge") ?? (await whyNoDocker());
const test = testUnless(skipReason);
let lab: Lab;
let cluster: LocalCluster;
let engines: DockerEngine[] = [];
/** The cloud would charge these dollars on each node, by job. The host's own traffic is under "". */
const owed = [new Map<string, number>(), new Map<string, number>()] as const;

const host = (index: number) => lab.space(index);
const sidecar = (index: number) => sidecarOf(cluster.nodes[index]);
const nomad = (path: string, ...args: string[]) =>
  host(0).exec("curl", "-sS", "--fail-with-body", ...args, `http://${cluster.nodes[0]!.nomad!.httpAddr}/v1/${path}`);
const call = (node: number, port: number, path = "") =>
  host(2).exec("curl", "-sfm", "100", `http://${host(node).address}:${port}/${path}`);
const onDisk = (node: number) => readStatementsFromStateDir(sidecar(node).stateFolder, { fromMs: 0, toMs: 0 });
const bill = (node: number, ...jobs: string[]) =>
  usageDocument(onDisk(node), ["job"], jobs, 0, { withRemainder: jobs.length === 0 }).total;
const sum = (values: Iterable<number>) => [...values].reduce((total, value) => total + value, 0);
const clockEnv = () => ({
  LD_PRELOAD: libfaketime(),
  FAKETIME_TIMESTAMP_FILE: join(lab.folder.path, "clock"),
  FAKETIME_DONT_FAKE_MONOTONIC: "1",
});
const setClock = (nowMs: number) =>
  writeFileSync(clockEnv().FAKETIME_TIMESTAMP_FILE, String(Math.round((nowMs - Date.now()) / 1_000)));
const untilCounting = (node: number) =>
  eventually(
    async () => expect(await host(node).exec("nft", "list", "ruleset")).toMatch(/"eth0" \. .+sender_out/s),
    WAIT,
  );

function expectWithinOnePercent(what: string, actual: unknown, expected: number): void {
  const ratio = Number(actual) / expected;
  expect({ what, ratio: Math.abs(ratio - 1) < 0.01 ? 1 : ratio }).toEqual({ what, ratio: 1 });
}

function owe(
  node: NodeIndex,
  job: string,
  to: keyof (typeof PRICES)[0],
  [sent, received] = [UPLOAD_BYTES, DOWNLOAD_BYTES],
): void {
  const [outgoing, incoming] = PRICES[node][to];
  owed[node].set(job, (owed[node].get(job) ?? 0) + (sent * outgoing + received * incoming) / GIB);
}

function expectBills(): Promise<unknown> {
  return eventually(() => {
    for (const node of NODES) {
      for (const [job, dollars] of owed[node])
        if (job !== "") expectWithinOnePercent(job, bill(node, job).amountUsd, dollars);
      expectWithinOnePercent(`node-${node + 1}`, bill(node).amountUsd, sum(owed[node].values()));
    }
  }, WAIT);
}

/** Each job exchanges bytes with the internet at its start. A job without a port then ends. */
async function runJob(node: number, ID: string, kind: "docker" | "bridge", port: number, more = {}): Promise<void> {
  const Config = { command: process.execPath, args: ["-e", PROGRAM, String(port), INTERNET] };
  const ReservedPorts = port === 0 ? [] : [{ Label: "http", Value: port }];
  const inDocker = {
    Driver: "docker",
    Config: { image: IMAGE, ports: ReservedPorts.map(({ Label }) => Label), ...Config },
  };
  const Job = nomadJob(ID, [Config.command, ...Config.args], {
    node: `node-${node + 1}`,
    job: { Type: port === 0 ? "batch" : "service", ...more },
    group: { Networks: [{ Mode: kind === "docker" ? "host" : "bridge", ReservedPorts }] },
    task: { Resources: { CPU: 1_000 }, ...(kind === "docker" && inDocker) },
  });
  await nomad("jobs", "-d", JSON.stringify({ Job }));
  if (port !== 0) await eventually(() => call(node, port), WAIT);
}

async function uplinkBytes(node: number): Promise<number> {
  const listed = await host(node).exec("ip", "-json", "-stats", "link", "show", "eth0");
  const [{ stats64 }] = JSON.parse(listed) as [{ stats64: Record<"rx" | "tx", { bytes: number }> }];
  return stats64.rx.bytes + stats64.tx.bytes;
}

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3 });
  await lab.preventRetransmissions();
  for (const address of [INTERNET, STORAGE]) {
    await host(2).exec("ip", "address", "add", address, "dev", "eth0");
    for (const node of NODES) await host(node).exec("ip", "route", "add", address, "dev", "eth0");
  }
  for (const [i, { space }] of lab.hosts.entries())
    await space.start(`sink-${i}`, process.execPath, "-e", PROGRAM, "28000");
  engines = await Promise.all(NODES.map((node) => lab.startDocker(node)));
  await Promise.all(engines.map((engine) => engine.makeImage(IMAGE, [process.execPath], [])));
  setClock(MONTH_END_MS - 3_600_000);
  cluster = await lab.startCluster({
    nodes: 2,
    nomad: true,
    drivers: ["docker"],
    consulConfig: (index) => ({ node_meta: { zone: `zone-${index}` } }),
    nomadConfig: (index) => ({
      client: { network_interface: "eth0", cni_path: "/usr/lib/cni" },
      plugin: [
        { docker: [{ config: [{ endpoint: engines[index]!.endpoint, gc: [{ image: false }] }] }] },
        { raw_exec: [{ config: [{ enabled: true }] }] },
      ],
    }),
    sidecarEnv: clockEnv,
    sidecarArgs: (index) => [
      "--insecure-bind",
      "--traffic-meter=nft",
      "--proof-interval=5s",
      "--usage-period=20s",
      "--beacon-ranges=storage=198.51.100.0/24",
      ...tariffFlags(index === 0 ? "AWS" : "Google Cloud").map((flag) => flag.replace("-to=", "-to=storage=0.02/GiB,")),
    ],
  });
  await Promise.all(NODES.map(untilCounting));
}, 900_000);

afterAll(() => lab?.end(), TIMEOUT_MS);

test(
  "traffic meter: bills Docker jobs and short bridge jobs whole, and the rest of the uplink as the remainder",
  async () => {
    for (const node of NODES) {
      const [web, batch] = [`web-${node}`, `batch-${node}`];
      await runJob(node, batch, "bridge", 0, { ParameterizedJob: {} });
      for (let run = 0; run < 2; run++) {
        await nomad(`job/${batch}/dispatch`, "-d", "{}");
        owe(node, batch, "internet");
      }
      await runJob(node, web, "docker", 28_080);
      owe(node, web, "internet");
      await call(node, 28_080, STORAGE);
      owe(node, web, "storage");
      const other = node === 0 ? 1 : 0;
      await call(node, 28_080, host(other).address);
      owe(node, web, "zone");
      owe(other, "", "zone", [DOWNLOAD_BYTES, UPLOAD_BYTES]);
      await call(node, 28_000, INTERNET);
      owe(node, "", "internet");
    }
    await expectBills();
    for (const node of NODES) {
      // The last download is free, so the dollars can be complete one sample before the bytes.
      await eventually(async () => {
        const { bytesIn, bytesOut } = bill(node);
        expectWithinOnePercent("uplink", bytesIn + bytesOut, await uplinkBytes(node));
      }, WAIT);
      expect(bill(node, `web-${node}`, `batch-${node}`)).toMatchObject({ incomplete: false });
      const labels = { namespace: "default", nomad_job: `batch-${node}`, destination: "internet" };
      const dollars = await metric(sidecar(node), "hypercore_ibrl_traffic_cost_dollars_total", labels);
      expectWithinOnePercent("Prometheus", dollars, owed[node].get(`batch-${node}`)!);
    }
  },
  TIMEOUT_MS,
);

test(
  "dashboard: the panel of traffic costs shows the job that uploads first",
  async () => {
    const query = await startPrometheus(host(2), lab.folder, [sidecar(0).httpAddr]);
    const panel = dashboardQueries().find((expr) => expr.includes("traffic_cost")) ?? "";
    await eventually(async () => expect(await query(panel)).toContain("web-0"), WAIT);
    await call(0, 28_080, INTERNET);
    owe(0, "web-0", "internet");
    const labels = '{"destination":"internet","namespace":"default","nomad_job":"web-0"}';
    await eventually(async () => expect(await query(`topk(1, ${panel} > 0)`)).toContain(labels), WAIT);
    await expectBills();
  },
  TIMEOUT_MS,
);

test(
  "traffic meter: does not bill a stopped job for the container that gets its address, and follows a redeploy",
  async () => {
    await nomad("job/web-0", "-X", "DELETE");
    await eventually(async () => expect(await engines[0]!.docker("ps", "-q")).toBe(""), WAIT);
    await runJob(0, "portless", "docker", 0);
    owe(0, "", "internet");
    await eventually(async () => expect(await nomad("job/portless")).toContain('"Status":"dead"'), WAIT);
    await runJob(0, "web-0", "docker", 28_080);
    owe(0, "web-0", "internet");
    await expectBills();
    expect(bill(0, "portless")).toMatchObject({ bytesOut: 0, portsOnly: true });
  },
  TIMEOUT_MS,
);

test(
  "cluster usage: has both months' dollars after a restart, a month's end and a destroyed node",
  async () => {
    const lastMonth = sum(owed.flatMap((jobs) => [...jobs.values()]));
    await Promise.all(NODES.map((node) => sidecar(node).stop()));
    setClock(MONTH_END_MS - 40_000);
    await Promise.all([sleep(45_000), ...NODES.map((node) => sidecar(node).start())]);
    for (const node of NODES) {
      await untilCounting(node);
      await call(node, 28_080, INTERNET);
      owe(node, `web-${node}`, "internet");
    }
    await expectBills();
    const grpc = await host(0).forward(cluster.nodes[0]!.ports.sidecarGrpc);
    const usage = async (...args: string[]) => {
      const flags = ["--since=last-month", "--by=job", "--remainder", "--json", "--grpc-addr", grpc];
      const { code, stdout, stderr } = await runCli(["cluster", "usage", ...flags, ...args], clockEnv());
      expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
      return JSON.parse(stdout) as UsageDocument;
    };
    const expectClusterBill = async () => {
      const { rows, total } = await usage();
      for (const [name, dollars] of owed.flatMap((jobs) => [...jobs]))
        if (name !== "") expectWithinOnePercent(name, rows.find(({ job }) => job === name)?.amountUsd, dollars);
      expectWithinOnePercent("both months", total.amountUsd, sum(owed.flatMap((jobs) => [...jobs.values()])));
      expectWithinOnePercent("last month", (await usage("--until=this-month")).total.amountUsd, lastMonth);
    };
    await eventually(expectClusterBill, WAIT);

    sidecar(1).kill("SIGKILL");
    cluster.nodes[1]!.consul.kill("SIGKILL");
    const consul = `http://${cluster.nodes[0]!.consul.httpAddr}/v1`;
    await eventually(async () => {
      await host(0).exec("curl", "-s", "-X", "PUT", `${consul}/agent/force-leave/node-2?prune`);
      expect(await host(0).exec("curl", "-sf", `${consul}/catalog/nodes`)).not.toContain("node-2");
    }, WAIT);
    await expectClusterBill();
  },
  TIMEOUT_MS,
);

testUnless(skipReason ?? whyNoRelease(LAST_RELEASE))(
  "cluster usage of the last release: gets the same total for the jobs",
  async () => {
    const document = usageDocument(onDisk(0), ["workload"], []);
    const file = join(lab.folder.path, "usage.json");
    writeFileSync(file, JSON.stringify(document));
    const program = join(await builtRelease(lab.folder, LAST_RELEASE), "bin/run.js");
    const args = ["cluster", "usage", "--json", "--from", file, "--trust", document.statements[0]!.publicKey];
    const { stdout } = await promisify(execFile)(process.execPath, [program, ...args]);
    const { amountUsd, bytesIn, bytesOut } = document.total;
    expect(Number(amountUsd)).toBeGreaterThan(0);
    expect(JSON.parse(stdout)).toMatchObject({ rejected: [], broken: [], total: { amountUsd, bytesIn, bytesOut } });
  },
  TIMEOUT_MS,
);
