/**
 * Tests traffic accounting in network namespaces, where the kernels of both ends count a workload's bytes: signed
 * traffic reports, their amounts, confirmation by peers, offline verification, and the same totals in the run record.
 */
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { readIdentity } from "../../src/sidecar/disk/identity.js";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { launchBrowser } from "../harness/browser.js";
import { plainEnvironment, runCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { metric, sidecarOf } from "../harness/observe.js";
import { nomadJob } from "../harness/nomad-job.js";
import { Lab } from "../harness/lab.js";

const TEST_TIMEOUT_MS = 120_000;
/** Debian's containernetworking-plugins installs the plugins here. */
const CNI = "/usr/lib/cni";
const PERIOD_MS = 10_000;
const MB = 1_000_000;
/** Prices are in millionths of a dollar per 10^9 bytes. node-1 is the cheapest. */
const PRICES = [10_000, 20_000, 30_000];
const PUBLIC_ADDRESS = "203.0.113.4";
const ZONES = ["a", "a", "b"];
/** The prices of node-1, by destination. A client with a public address counts as the internet. */
const PRICES_TO = { "node-2": 1_000, "node-3": 20_000, others: 90_000 };
const policy = Buffer.from(
  JSON.stringify({ version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } }),
);
/** This server responds to `GET /N` with N bytes, and to a POST with the size of its body. */
const SERVER_SCRIPT = `require("http").createServer((q, r) => { let n = 0; q.on("data", (d) => { n += d.length; }); q.on("end", () => r.end(q.method === "POST" ? String(n) : Buffer.alloc(Number(q.url.slice(1))))); }).listen(process.env.NOMAD_PORT_p80, process.env.NOMAD_IP_p80)`;

let lab: Lab;
let cluster: LocalCluster;
let client: WorkloadClient | undefined;
let grpc = "";

const test = testUnless(missing("nft", "curl") ?? (await whyNoNamespaces()));

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 4 }); // The last host holds a client outside the cluster.
  await lab.space(3).exec("ip", "address", "add", PUBLIC_ADDRESS, "dev", "eth0");
  await lab.space(0).exec("ip", "route", "add", PUBLIC_ADDRESS, "dev", "eth0");
  cluster = await lab.startCluster({
    nodes: 3,
    nomad: true,
    // Workload ports must be on the node's address, not on loopback.
    nomadConfig: () => ({ client: { network_interface: "eth0", cni_path: CNI }, enable_debug: true }),
    consulConfig: (index) => ({ node_meta: { zone: ZONES[index] } }),
    sidecarArgs: (index) => [
      "--measure-interval=1s",
      "--publish-interval-min=2s",
      "--probe-interval=200ms",
      "--insecure-bind",
      "--traffic-meter=nft",
      "--proof-interval=1s",
      `--usage-period=${String(PERIOD_MS)}ms`,
      `--beacon-price=${String((PRICES[index] ?? 0) / 1e6)}`,
      "--beacon-price-to=same-zone=0.001,other-zone=0.02,internet=0.09",
    ],
  });
  ({ address: grpc, client } = await lab.connect(0));
}, 600_000);

afterAll(() => lab?.end(), 60_000);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const tables = (index: number): Promise<string> => lab.space(index).exec("nft", "list", "tables");
const get = (from: number, url: string, bytes: number): Promise<string> =>
  curl(from, "-o", "/dev/null", `${url}/${String(bytes)}`);

/**
 * Sends a request in the middle of a period. The two ends read their counters some milliseconds apart, so they could
 * count a burst at the end of a period in different periods.
 */
async function curl(from: number, ...args: string[]): Promise<string> {
  await eventually(() => Math.abs((Date.now() % PERIOD_MS) - PERIOD_MS / 2) < PERIOD_MS / 4);
  return lab.space(from).exec("curl", "-sf", ...args);
}

async function usage(...more: string[]): Promise<UsageDocument & { code: number | null }> {
  const { code, stdout, stderr } = await runCli(["cluster", "usage", "--grpc-addr", grpc, "--json", ...more]);
  if (stdout === "") throw new Error(stderr);
  return { code, ...(JSON.parse(stdout) as UsageDocument) };
}

async function spawnServer(port: number): Promise<{ id: string; allocation: string; url: string }> {
  const image_ref = `raw_exec://${encodeURI(process.execPath)}?arg=-e&arg=${encodeURIComponent(SERVER_SCRIPT)}`;
  const {
    id,
    allocation_id: allocation,
    node: at,
  } = await (client as WorkloadClient).spawn(
    { image_ref, cores: 1, memory: 64, policy, ports: { [port]: 80 }, name: `server-${String(port)}` },
    60_000,
  );
  expect(at).toBe("node-1");
  const url = `http://${lab.space(0).address}:${String(port)}`;
  return { id: id ?? "", allocation: allocation ?? "", url };
}

test(
  "cluster usage: both ends count a workload's bytes per period, the node's prices apply, and the reports verify offline",
  async () => {
    await eventually(async () =>
      expect(
        await Promise.all(cluster.nodes.map((each) => metric(sidecarOf(each), "hypercore_ibrl_traffic_metered"))),
      ).toEqual([1, 1, 1]),
    );
    await eventually(
      async () => {
        const { stdout } = await runCli(["cluster", "links", "--grpc-addr", grpc, "--json"]);
        const { links } = JSON.parse(stdout) as { links: { state: string }[] };
        expect(links.filter(({ state }) => state === "agreed")).toHaveLength(3);
      },
      { timeoutMs: 60_000 },
    );
    const { id, allocation, url } = await eventually(() => spawnServer(28_080), { timeoutMs: 60_000 });
    await eventually(() => get(1, url, 1));
    // Wait until both peers have read the workload's address from the node record, and count its traffic.
    await eventually(
      async () =>
        expect(await lab.space(1).exec("sh", "-c", "nft list ruleset | grep -c '10.77.0.1 . 28080 . 10.77.0.2'")).toBe(
          "2\n",
        ),
      { timeoutMs: 60_000 },
    );
    await eventually(
      async () =>
        expect(await lab.space(2).exec("sh", "-c", "nft list ruleset | grep -c '10.77.0.1 . 28080 . 10.77.0.3'")).toBe(
          "2\n",
        ),
      { timeoutMs: 60_000 },
    );
    const countedFromMs = Date.now();

    const upload = join(lab.folder.path, "upload");
    writeFileSync(upload, randomBytes(2 * MB));
    for (let i = 0; i < 5; i++) await get(1, url, 4 * MB); // node-2 downloads 20 MB.
    await get(2, url, 3 * MB); // node-3 downloads 3 MB.
    expect(await curl(2, "--data-binary", `@${upload}`, url)).toBe(String(2 * MB));
    await curl(3, "--interface", PUBLIC_ADDRESS, "-o", "/dev/null", `${url}/${String(5 * MB)}`);
    const trafficEndedAtMs = Date.now();

    // Wait until every node has ended all periods with traffic, and stored their reports in KV.
    const document = await eventually(
      async () => {
        const all = await usage("--workload", id);
        const last = Math.max(
          ...all.statements
            .filter(({ node: of, ended }) => of === "node-1" && ended)
            .map(({ until }) => Date.parse(until)),
        );
        expect(last).toBeGreaterThan(trafficEndedAtMs);
        const from = new Date(countedFromMs - (countedFromMs % PERIOD_MS)).toISOString();
        const pairs = all.pairs.filter(({ period, bytesIn, bytesOut }) => period >= from && bytesIn + bytesOut > 1_000);
        expect(pairs.length).toBeGreaterThanOrEqual(2);
        expect(pairs.filter(({ verdict, seen }) => verdict === "open" || !seen)).toEqual([]);
        return all;
      },
      { timeoutMs: 60_000 },
    );

    expect(document).toMatchObject({ code: 0, rejected: [], broken: [] });
    const { total } = document;
    // The totals are the payload plus at most 10% for headers.
    expect(total.bytesOut).toBeGreaterThan(28 * MB);
    expect(total.bytesOut).toBeLessThan(28 * MB * 1.1);
    expect(total.bytesIn).toBeGreaterThan(2 * MB);
    expect(total.bytesIn).toBeLessThan(2 * MB * 1.1 + 500_000);
    const bytesOf = (peer: string) =>
      document.pairs
        .filter((pair) => pair.peer === peer)
        .reduce((bytes, { bytesIn, bytesOut }) => bytes + bytesIn + bytesOut, 0);
    // What the node receives from the internet is free.
    const bytesToInternet = document.pairs.reduce((left, { bytesOut }) => left - bytesOut, total.bytesOut);
    const costs =
      bytesOf("node-2") * PRICES_TO["node-2"] +
      bytesOf("node-3") * PRICES_TO["node-3"] +
      bytesToInternet * PRICES_TO.others;
    expect(Number(total.amountUsd)).toBeCloseTo(costs / 1e15, 12);
    // The peers confirm nearly all traffic, except that of the client outside the cluster.
    const of = (peer: string) => document.pairs.filter((pair) => pair.peer === peer);
    const sum = (peer: string, way: "bytesIn" | "bytesOut") =>
      of(peer).reduce((bytes, pair) => bytes + (pair.seen?.[way] ?? 0), 0);
    expect(sum("node-2", "bytesOut")).toBeGreaterThan(20 * MB);
    expect(sum("node-3", "bytesOut")).toBeGreaterThan(3 * MB);
    expect(sum("node-3", "bytesIn")).toBeGreaterThan(2 * MB);
    expect(of("node-2").filter(({ verdict }) => verdict === "agreed").length).toBeGreaterThan(0);
    expect(document.pairs.filter(({ verdict }) => verdict === "differs")).toEqual([]);
    expect(total.confirmed.bytesOut).toBeGreaterThan(23 * MB);
    expect(total.confirmed.bytesOut).toBeLessThan(total.bytesOut - 5 * MB);

    // The JSON matches its schema, and the CSV and the table show the same traffic.
    const validate = new Ajv2020({ strict: true, allowUnionTypes: true, formats: { "date-time": true } }).compile(
      JSON.parse(readFileSync(join(projectRoot(), "schemas/cluster-usage.schema.json"), "utf8")) as object,
    );
    const { code: _, ...printed } = document;
    expect({ valid: validate(printed), errors: validate.errors }).toEqual({ valid: true, errors: null });
    const csv = await runCli([
      "cluster",
      "usage",
      "--grpc-addr",
      grpc,
      "--csv",
      "--by",
      "node,workload",
      "--workload",
      "server-28080", // The workload can be selected by name.
    ]);
    const [headings = "", line = ""] = csv.stdout.split("\r\n");
    const cell = (name: string) => line.split(",")[headings.split(",").indexOf(name)];
    // The price is empty because several prices apply.
    expect([cell("node"), cell("workload"), cell("price_usd_per_gb")]).toEqual(["node-1", id, ""]);
    expect(Number(cell("bytes_out"))).toBeGreaterThan(28 * MB);
    const text = await runCli(["cluster", "usage", "--by", "node", "--no-remainder", "--grpc-addr", grpc]);
    expect(text.stdout).toMatch(
      /NODE +IN +OUT +PRICE\/GB +AMOUNT +CONFIRMED +PEERS +NOTE\nnode-1 +2\.\d\d MB +\d\d\.\d MB +- +\$0\.000\d+\+ .+ ports only\n/,
    );

    // In a terminal, the plain command sums this month by job.
    const plain = `${process.execPath} ${join(projectRoot(), "bin/run.js")} cluster usage --grpc-addr ${grpc}`;
    const shown = await promisify(execFile)("script", ["-qec", plain, "/dev/null"], {
      env: { ...plainEnvironment(), NO_COLOR: "1" },
    });
    expect(shown.stdout).toMatch(/^Traffic in \w+ \d{4} \(UTC\), by job:\s+JOB .*\(remainder\)/s);

    // The node's state directory has the same totals, but not the peers' confirmations.
    const kept = JSON.parse(
      (await runCli(["cluster", "usage", "--state-dir", sidecarOf(node(0)).stateFolder, "--workload", id, "--json"]))
        .stdout,
    ) as UsageDocument;
    expect(kept.total).toMatchObject({
      bytesOut: (await usage("--workload", id)).total.bytesOut,
      confirmed: { bytesOut: 0 },
    });

    // The exported file verifies without any network.
    const file = join(lab.folder.path, "usage.json");
    expect((await runCli(["cluster", "usage", "--grpc-addr", grpc, "--workload", id, "--json", "-o", file])).code).toBe(
      0,
    );
    const listed = JSON.parse((await runCli(["cluster", "metrics", "--grpc-addr", grpc, "--json"])).stdout) as {
      nodes: { node: string; publicKey: string }[];
    };
    const keys = join(lab.folder.path, "keys");
    writeFileSync(keys, listed.nodes.map(({ publicKey }) => publicKey).join("\n"));
    const offline = await promisify(execFile)(
      "unshare",
      [
        process.geteuid?.() === 0 ? "-n" : "-Urn",
        process.execPath,
        join(projectRoot(), "bin/run.js"),
        "cluster",
        "usage",
        "--from",
        file,
        "--trust",
        keys,
        "--workload",
        id,
        "--json",
      ],
      { env: plainEnvironment(), maxBuffer: 64 * MB },
    );
    expect((JSON.parse(offline.stdout) as UsageDocument).total).toMatchObject({
      bytesOut: (JSON.parse(readFileSync(file, "utf8")) as UsageDocument).total.bytesOut,
    });
    // A report does not count without node-1's key, or with one byte changed.
    const others = listed.nodes
      .filter((each) => each.node !== "node-1")
      .flatMap(({ publicKey }) => ["--trust", publicKey]);
    const withoutKey = await runCli(["cluster", "usage", "--from", file, ...others, "--workload", id, "--json"]);
    expect(withoutKey.code).toBe(3);
    expect((JSON.parse(withoutKey.stdout) as UsageDocument).rows).toEqual([]);
    const changed = JSON.parse(readFileSync(file, "utf8")) as UsageDocument;
    const carrying = changed.statements.find(({ sha256 }) =>
      changed.rows.some(({ bytesOut, statements }) => bytesOut > 100_000 && statements.includes(sha256)),
    );
    const bytes = Buffer.from(carrying?.sealed ?? "", "base64");
    bytes[200] = (bytes[200] ?? 0) ^ 1;
    carrying!.sealed = bytes.toString("base64");
    writeFileSync(file, JSON.stringify(changed));
    const tampered = await runCli(["cluster", "usage", "--from", file, "--trust", keys, "--json"]);
    expect(tampered.code).toBe(3);
    expect((JSON.parse(tampered.stdout) as UsageDocument).rejected).toHaveLength(1);

    // The run record has the same byte counts.
    await (client as WorkloadClient).stop(id, 60_000);
    const state = { IBRL_STATE_DIR: sidecarOf(node(0)).stateFolder };
    const proof = join(lab.folder.path, "proof.json");
    const proved = await eventually(
      async () => {
        expect((await runCli(["proof", "export", allocation, "-o", proof], state)).code).toBe(0);
        const named = await runCli(["proof", "export", "server-28080", "--grpc-addr", grpc], state);
        expect(named).toMatchObject({ code: 0, stdout: expect.stringContaining('"chains"') as string });
        const verified = JSON.parse((await runCli(["proof", "verify", proof, "--trust", keys, "--json"])).stdout) as {
          verified: boolean;
          chains: {
            ended: string | null;
            traffic: { bytesIn: number; bytesOut: number; meteredMs: number } | null;
            watchedMs: number;
            gapMs: number;
          }[];
        };
        expect(verified).toMatchObject({ verified: true, chains: [{ ended: "complete" }] });
        return verified.chains[0];
      },
      { timeoutMs: 60_000 },
    );
    await eventually(async () => {
      const { bytesIn, bytesOut } = (await usage("--workload", allocation, "--by", "allocation")).total;
      expect(proved?.traffic).toMatchObject({ bytesIn, bytesOut });
    });
    // The kernel keeps counting while Nomad does not respond.
    expect(proved?.traffic?.meteredMs).toBeLessThanOrEqual((proved?.watchedMs ?? NaN) + (proved?.gapMs ?? NaN));
  },
  2 * TEST_TIMEOUT_MS,
);

testUnless(missing("nft", "curl", "chromium") ?? (await whyNoNamespaces()))(
  "web UI: the tab Traffic lists missing times only if `cluster usage` calls this month's total incomplete",
  async () => {
    const address = await lab.space(0).forward(Number(sidecarOf(node(0)).httpAddr.split(":")[1]));
    const browser = await launchBrowser("--disable-gpu");
    try {
      const page = await browser.newPage();
      await page.goto(`http://${address}/#traffic`);
      await page.getByRole("cell", { name: "server-28080" }).waitFor();
      const { total, rows, missing: times } = await usage("--since", "this-month", "--by", "job");
      // The nodes started after the month did. No job ran on them before that, so this gap leaves the bill complete.
      expect(times.map(({ reason }) => reason)).toContain("not-started");
      const text = await page.locator(".bill").innerText();
      expect([total.incomplete, text.includes("Missing:")]).toEqual([false, false]);
      // The total and each row have a plus sign exactly if they are incomplete in the command's output.
      expect(text.match(/\$[\d.]+\*?\+?/g)?.map((amount) => amount.endsWith("+"))).toEqual(
        [total, ...rows].map(({ incomplete }) => incomplete),
      );
    } finally {
      await browser.close();
    }
  },
  TEST_TIMEOUT_MS,
);

const testWithBridge = testUnless(
  notRoot ?? missing("/usr/lib/cni/bridge", "/usr/bin/python3") ?? (await whyNoNamespaces()),
);
testWithBridge(
  "cluster usage: counts a bridged allocation by its address, including its own requests, and peers count its host port",
  async () => {
    const serve = `import http.server as h, urllib.request as u
class H(h.BaseHTTPRequestHandler):
  def do_GET(s):
    n = int(s.path[1:])
    if n == 0: u.urlopen("http://${lab.space(3).address}:8000/fetched").read()
    s.send_response(200); s.send_header("Content-Length", str(n)); s.end_headers(); s.wfile.write(b"x" * n)
h.HTTPServer(("0.0.0.0", 8080), H).serve_forever()`;
    const job = nomadJob("bridged", ["/usr/bin/python3", "-c", serve], {
      node: "node-1",
      group: { Networks: [{ Mode: "bridge", ReservedPorts: [{ Label: "http", Value: 28_090, To: 8_080 }] }] },
      task: { Driver: "exec", Resources: { CPU: 100, MemoryMB: 64 } },
    });
    // The allocation fetches this file from outside the cluster.
    writeFileSync(join(lab.folder.path, "fetched"), Buffer.alloc(4 * MB));
    await lab.space(3).start("outside", "python3", "-m", "http.server", "--directory", lab.folder.path);
    const { httpAddr } = node(0).nomad!;
    await lab
      .space(0)
      .exec("curl", "-sf", "-X", "POST", "-d", JSON.stringify({ Job: job }), `http://${httpAddr}/v1/jobs`);
    const url = `http://${lab.space(0).address}:28090`;
    await eventually(() => get(1, url, 1), { timeoutMs: 60_000 });
    await eventually(
      async () =>
        expect(await lab.space(1).exec("sh", "-c", "nft list ruleset | grep -c '10.77.0.1 . 28090 . 10.77.0.2'")).toBe(
          "2\n",
        ),
      { timeoutMs: 60_000 },
    );
    await get(1, url, 6 * MB);
    await get(1, url, 0);
    const document = await eventually(
      async () => {
        const all = await usage("--workload", "bridged", "--by", "workload");
        expect(all.total.bytesOut).toBeGreaterThan(6 * MB);
        expect(
          all.pairs.filter(({ bytesOut, verdict }) => bytesOut > MB && verdict === "agreed").length,
        ).toBeGreaterThan(0);
        return all;
      },
      { timeoutMs: 60_000 },
    );
    expect(document.total.bytesOut).toBeLessThan(6 * MB * 1.1);
    expect(document.total.bytesIn).toBeGreaterThan(4 * MB);
    expect(document.total.bytesIn).toBeLessThan(4 * MB * 1.1 + 500_000);
    expect(document.total.confirmed.bytesIn).toBeLessThan(MB); // No peer saw that download.
    expect(document.total.bytesByDestination?.["unknown"]).toBeGreaterThan(4 * MB); // It came from a private address.
    expect(document.total).toMatchObject({ portsOnly: false, bytesByDestination: { internet: 0 } });
    // Nomad 1.6 cannot unmount the namespace until a garbage collection has closed its file, so this forces one.
    await lab.space(0).exec("curl", "-sf", "-o", "/dev/null", `http://${httpAddr}/debug/pprof/heap?gc=1`);
    await lab.space(0).exec("curl", "-sf", "-X", "DELETE", `http://${httpAddr}/v1/job/bridged`);
    await eventually(() => expect(readdirSync("/var/run/netns")).not.toContain(document.pairs[0]?.allocation), {
      timeoutMs: 60_000,
    });
  },
  TEST_TIMEOUT_MS,
);

test(
  "run record: a killed Nomad agent leaves a gap with its reason, traffic is still counted, and the chain continues",
  async () => {
    const { allocation, id, url } = await eventually(() => spawnServer(28_082), { timeoutMs: 60_000 });
    const proof = join(lab.folder.path, "gap.json");
    const key = Buffer.from(readIdentity(sidecarOf(node(0)).stateFolder)?.publicKey ?? []).toString("hex");
    const proved = async () => {
      expect(
        (await runCli(["proof", "export", allocation, "-o", proof], { IBRL_STATE_DIR: sidecarOf(node(0)).stateFolder }))
          .code,
      ).toBe(0);
      const { code, stdout } = await runCli(["proof", "verify", proof, "--trust", key, "--json"]);
      expect(code).toBe(0);
      return (
        JSON.parse(stdout) as {
          chains: [
            {
              gaps: { reason: string; ms: number }[];
              traffic: { bytesOut: number } | null;
              restarts: number;
              ended: string | null;
              memory: { maxBytes: number | null };
            },
          ];
        }
      ).chains[0];
    };
    // The first samples of a task can lack its memory.
    const measured = { traffic: { bytesOut: expect.any(Number) }, memory: { maxBytes: expect.any(Number) } };
    await eventually(async () => expect(await proved()).toMatchObject(measured), { timeoutMs: 60_000 });
    node(0).nomad!.kill("SIGKILL");
    await sleep(5_000); // That is five sampling intervals.
    await get(1, url, 9 * MB); // The workload keeps running.
    await node(0).nomad!.restart();
    await eventually(
      async () =>
        expect(await proved()).toMatchObject({
          gaps: [{ reason: "no-answer", ms: expect.any(Number) as number }],
          restarts: 0,
          ended: null,
        }),
      { timeoutMs: 60_000 },
    );
    await eventually(async () => expect((await proved()).traffic?.bytesOut).toBeGreaterThan(9 * MB), {
      timeoutMs: 60_000,
    });
    const { gaps, memory } = await proved();
    expect(gaps[0]?.ms).toBeGreaterThan(5_000);
    expect(memory.maxBytes).toBeGreaterThan(MB);
    await (client as WorkloadClient).stop(id, 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "traffic meter: a killed sidecar leaves no nftables table, and continues its chain of reports after a restart",
  async () => {
    const { id, url } = await eventually(() => spawnServer(28_081), { timeoutMs: 60_000 });
    const statement = async () => (await usage("--workload", id, "--by", "workload")).total.bytesOut;
    // The server can respond before the sidecar has begun to count its traffic.
    await eventually(
      async () => {
        await get(1, url, 1);
        expect(await statement()).toBeGreaterThan(0);
      },
      { timeoutMs: 60_000 },
    );
    await get(1, url, MB);
    await eventually(async () => expect(await statement()).toBeGreaterThan(MB), { timeoutMs: 60_000 });
    sidecarOf(node(0)).kill("SIGKILL");
    await eventually(async () => expect(await tables(0)).not.toContain("ibrl_"));
    await get(1, url, 7 * MB); // These bytes are not counted.
    await sidecarOf(node(0)).restart();
    await eventually(
      async () => expect(await lab.space(0).exec("nft", "list", "ruleset")).toContain("10.77.0.1 . 28081 counter"),
      { timeoutMs: 60_000 },
    );
    await get(1, url, 2 * MB);
    const after = await eventually(
      async () => {
        const all = await usage("--workload", id, "--by", "workload");
        expect(all.total.bytesOut).toBeGreaterThan(3 * MB);
        return all;
      },
      { timeoutMs: 60_000 },
    );
    expect(after.total.bytesOut).toBeLessThan(8 * MB);
    expect(after.total.unmeteredMs).toBeGreaterThan(0);
    expect(after).toMatchObject({ code: 0, rejected: [], broken: [] });
    await (client as WorkloadClient).stop(id, 60_000);
    await sidecarOf(node(0)).stop();
    expect(await tables(0)).not.toContain("ibrl_");
    await sidecarOf(node(0)).start();
  },
  TEST_TIMEOUT_MS,
);
