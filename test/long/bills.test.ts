/** Sends known numbers of bytes from workloads in bridge and host mode, and checks what they cost. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { readStatementsFromStateDir } from "../../src/cli/usage/usage-statements.js";
import { usageDocument } from "../../src/cli/usage/usage.js";
import { waitForNomadClients } from "../../src/dev/agents/listed-nodes.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import { decisionKey, verifyDecision } from "../../src/policy/decision/decision-document.js";
import { runCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";
import { sidecarOf } from "../harness/observe.js";
import { Lab } from "../harness/lab.js";
import { nomadJob } from "../harness/nomad-job.js";

const WAIT = { timeoutMs: 60_000, everyMs: 1_000 };
const TIMEOUT_MS = 240_000;
const BYTES = 30_000_000;
const PUBLIC_ADDRESS = "203.0.113.4";
const PORTS = { bridged: 28_090, hosted: 28_091 };
/** The prices of node-1, in dollars per GB. */
const PRICES = { "same-node": 0, "same-zone": 0.002, "other-zone": 0.017, internet: 0.12, unknown: 0.03 };
/** `GET /` responds with BYTES, and `GET /HOST` posts them to that host. */
const SERVER = `import http.server as h, urllib.request as u, sys
class H(h.BaseHTTPRequestHandler):
  def do_HEAD(s): s.send_response(200); s.end_headers()
  def do_POST(s): s.rfile.read(${BYTES}); s.do_HEAD()
  def do_GET(s):
    if s.path != "/": u.build_opener(u.ProxyHandler({})).open("http:/" + s.path + ":28000", bytes(${BYTES}))
    s.do_HEAD()
    if s.path == "/": s.wfile.write(bytes(${BYTES}))
import socketserver
socketserver.TCPServer(("0.0.0.0", int(sys.argv[1])), H).serve_forever()`;

const test = testUnless(notRoot ?? missing("nft", "sysctl", "curl", "cc", "/usr/lib/cni/bridge", "/usr/bin/python3"));
let lab: Lab;
let cluster: LocalCluster;
let script: string;
let grpc = "";
const jobs = { bridged: "bridged", hosted: "" };
type Job = keyof typeof jobs;

const host = (index: number) => lab.space(index);
const sidecar = (index: number) => sidecarOf(cluster.nodes[index]);
const nomad = (path: string, ...args: string[]) =>
  host(0).exec("curl", "-sf", ...args, `http://${cluster.nodes[0]!.nomad!.httpAddr}/v1/${path}`);
const request = (from: number, job: Job, path = "", ...args: string[]) =>
  host(from).exec("curl", "-sfm", "50", "-o", "/dev/null", ...args, `http://${host(0).address}:${PORTS[job]}/${path}`);
const reports = (job: Job) =>
  usageDocument(readStatementsFromStateDir(sidecar(0).stateFolder, { fromMs: 0, toMs: 0 }), ["workload"], [jobs[job]]);
const untilCounting = () =>
  eventually(async () => {
    const ruleset = await host(0).exec("nft", "list", "ruleset");
    expect(ruleset).toMatch(/\{ 172\.26\.\d+\.\d+ counter/);
    expect(ruleset).toContain(`${PORTS.hosted} counter`);
  }, WAIT);

async function expectBill(job: Job, to: keyof typeof PRICES, send: () => Promise<unknown>): Promise<void> {
  const before = reports(job).total;
  await send();
  const after = await eventually(() => {
    const { total } = reports(job);
    expect(total.bytesOut - before.bytesOut).toBeGreaterThan(BYTES);
    return total;
  }, WAIT);
  const bytes = (after.bytesByDestination?.[to] ?? 0) - (before.bytesByDestination?.[to] ?? 0);
  expect(Math.abs(bytes / BYTES - 1)).toBeLessThan(0.01);
  // The floor of a thousandth of a cent per GB allows for the last packets of the previous request.
  const paidPerGb = ((Number(after.amountUsd) - Number(before.amountUsd)) * 1e9) / BYTES;
  expect(Math.abs(paidPerGb - PRICES[to])).toBeLessThan(Math.max(0.000_01, 0.01 * PRICES[to]));
}

async function prepareHosts(): Promise<void> {
  await host(3).exec("ip", "address", "add", PUBLIC_ADDRESS, "dev", "eth0");
  await host(0).exec("ip", "route", "add", PUBLIC_ADDRESS, "dev", "eth0");
  await host(2).delay(host(0), 20);
  script = join(lab.folder.path, "server.py");
  writeFileSync(script, SERVER);
  for (const [i, { space }] of lab.hosts.entries()) await space.start(`sink-${i}`, "/usr/bin/python3", script, "28000");
}

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 4 });
  await lab.preventRetransmissions();
  await prepareHosts();
  cluster = await lab.startCluster({
    nodes: 3,
    nomad: true,
    // Only Nomad knows zone a, and only Consul knows zone b.
    nomadConfig: (index) => ({
      enable_debug: true,
      client: { network_interface: "eth0", cni_path: "/usr/lib/cni", ...(index < 2 && { meta: { zone: "a" } }) },
    }),
    consulConfig: (index) => (index === 2 ? { node_meta: { zone: "b" } } : {}),
    sidecarArgs: (index) => [
      "--insecure-bind",
      "--traffic-meter=nft",
      // The delay comes from a TUN device, which the meter would take for a tunnel.
      `--traffic-uplinks=eth0,${host(2).lateDevice}`,
      "--proof-interval=2s",
      "--usage-period=20s",
      `--beacon-price=${index === 0 ? PRICES.unknown : 0.08}`,
      "--beacon-price-to=same-zone=0.002,other-zone=0.017,internet=0.12",
    ],
  });
  // The workload goes to the cheapest node that has published its Nomad client, and that must be node-1.
  await waitForNomadClients(cluster);
  grpc = await host(0).forward(Number(sidecar(0).grpcAddr.split(":")[1]));
  const client = new WorkloadClient(grpc, { apiToken: readFileSync(sidecar(0).apiTokenFile, "utf8").trim() });
  const order = {
    name: "hosted",
    image_ref: `raw_exec:///usr/bin/python3?arg=${script}&arg=${PORTS.hosted}`,
    cores: 1,
    memory: 128,
    ports: { [PORTS.hosted]: PORTS.hosted },
    policy: Buffer.from(JSON.stringify({ version: 2, name: "cheap", mode: "enforce", scoring: { price_weight: 1 } })),
  };
  jobs.hosted = (await eventually(() => client.spawn(order, 60_000), WAIT).finally(() => client.close())).id ?? "";
  const Networks = [{ Mode: "bridge", ReservedPorts: [{ Label: "http", Value: PORTS.bridged, To: 80 }] }];
  const Job = nomadJob("bridged", ["/usr/bin/python3", script, "80"], { node: "node-1", group: { Networks } });
  await nomad("jobs", "-d", JSON.stringify({ Job }));
  for (const job of ["bridged", "hosted"] as const) await eventually(() => request(0, job, "", "--head"), WAIT);
  await untilCounting();
}, 600_000);

afterAll(async () => {
  try {
    const [{ ID }] = JSON.parse(await nomad("job/bridged/allocations")) as [{ ID: string }];
    // Nomad 1.6 cannot unmount the namespace until a garbage collection has closed its file, so this forces one.
    await nomad("agent/pprof/heap?gc=1", "-o", "/dev/null");
    await nomad("job/bridged", "-X", "DELETE");
    await eventually(() => expect(readdirSync("/var/run/netns")).not.toContain(ID), WAIT);
  } finally {
    await lab?.end();
  }
}, TIMEOUT_MS);

for (const [index, to] of (["same-node", "same-zone", "other-zone", "unknown", "internet"] as const).entries())
  test(
    `cluster usage: prices traffic with ${to}, whichever end connects`,
    async () => {
      const from = Math.min(index, 3);
      const address = to === "internet" ? PUBLIC_ADDRESS : host(from).address;
      await expectBill("hosted", to, () => request(from, "hosted", "", "--interface", address));
      await expectBill("bridged", to, () => request(from, "bridged", "", "--interface", address));
      await expectBill("bridged", to, () => request(0, "bridged", address));
    },
    TIMEOUT_MS,
  );

test(
  "cluster usage: marks a job on the host's network, and no gap while the sidecar runs",
  async () => {
    expect(reports("bridged").total).toMatchObject({ incomplete: false });
    expect(reports("hosted").total).toMatchObject({ incomplete: true, portsOnly: true, unmeteredMs: 0 });
    expect((await runCli(["cluster", "list", "--grpc-addr", grpc])).stdout).toMatch(/running .+ hosted\n/);
  },
  TIMEOUT_MS,
);

test(
  "cluster usage: marks the gap of a restart, and at once locates nodes whose sidecars are stopped",
  async () => {
    await Promise.all([sidecar(1).stop(), sidecar(2).stop()]);
    const killedAtMs = Date.now();
    sidecar(0).kill("SIGKILL");
    await sleep(25_000);
    await sidecar(0).restart();
    await untilCounting();
    const downMs = Date.now() - killedAtMs;
    await expectBill("hosted", "same-zone", () => request(1, "hosted"));
    await expectBill("bridged", "other-zone", () => request(0, "bridged", host(2).address));
    expect(Math.abs(reports("bridged").total.unmeteredMs - downMs)).toBeLessThan(6_000);
    // KV gets the report later than the disk.
    await eventually(async () => {
      const { stdout } = await runCli(["cluster", "usage", "hosted", "--by=workload", "--grpc-addr", grpc]);
      expect(stdout).toMatch(/ hosted .+ \$0\.\d+\+ .+ gap, ports only, 30\.\d MB unknown\n/);
    }, WAIT);
  },
  TIMEOUT_MS,
);

test(
  "placement: a move values the traffic as the bill does, although a peer's sidecar is stopped",
  async () => {
    await sidecar(2).start();
    await sleep(20_000); // The last period's report reaches KV.
    const [{ NodeID }] = JSON.parse(await nomad(`job/${jobs.hosted}/allocations`)) as [{ NodeID: string }];
    await nomad(`node/${NodeID}/drain`, "-d", JSON.stringify({ DrainSpec: { Deadline: -1 } }));
    const id = await eventually(async () => {
      const { Meta } = JSON.parse(await nomad(`job/${jobs.hosted}`)) as { Meta: Record<string, string> };
      expect(Meta["ibrl_generation"]).toBe("2");
      return Meta["ibrl_decision_id"] ?? "";
    }, WAIT);
    const stored = await eventually(() => cluster.nodes[0]!.consul.getText(`/v1/kv/${decisionKey(id)}?raw`), WAIT);
    const decision = verifyDecision(id, Buffer.from(stored));
    const candidates = decision.ok ? decision.signed.record.candidates : [];
    const price = candidates.find(({ facts }) => facts.node === "node-3")?.facts.priceMicroUsdPerGb;
    // On node-3, three of the six transfers would cross zones, and one would stay on the node.
    expect(Number(price) / ((3 * 17_000 + 80_000 + 120_000) / 6)).toBeCloseTo(1, 2);
  },
  TIMEOUT_MS,
);
