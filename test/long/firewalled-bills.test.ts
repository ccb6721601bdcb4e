/**
 * Sends known bytes from a Docker job, bridge jobs and their host, which has a dropping firewall, VXLAN, WireGuard and
 * two uplinks, with misleading names. The sidecar runs as the shipped Nomad job. A second namespace is all other hosts.
 */
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { varFile } from "../../src/agents/nomad/admin/var-file.js";
import type { proofVerifyDocument } from "../../src/cli/proofs/proofs.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import { execChroot, nodeJsLibraries } from "../../src/dev/agents/exec-chroot.js";
import { SIDECAR_JOB_FILE } from "../../src/dev/agents/job-node.js";
import { packTarball } from "../../src/dev/agents/job-tarball.js";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { SAVE_FIREWALL_COMMAND } from "../../src/features/traffic/meter/meter-log.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, quiet } from "../harness/cluster.js";
import { type DockerEngine, whyNoDocker } from "../harness/docker-engine.js";
import { allowingMeter } from "../harness/install-lab.js";
import { type Allocation, FOLDER_PREFIX } from "../harness/job-lab.js";
import { missing, pathOfTool, testUnless } from "../harness/needs.js";
import type { Namespace } from "../harness/netns.js";
import { Lab } from "../harness/lab.js";
import { nomadJob } from "../harness/nomad-job.js";

const WAIT = { timeoutMs: 120_000, everyMs: 2_000 };
const TIMEOUT_MS = 400_000;
const [UPLOAD_BYTES, DOWNLOAD_BYTES] = [20_000_000, 12_000_000];
const FAR = { internet: "203.0.113.4", lan: "10.60.0.2", vxlan: "10.61.0.2", wireguard: "10.62.0.2" };
const PORTS = { host: 28_000, docker: 28_080, bridge: 28_081 };
const IMAGE = "127.0.0.1:1/node:1";
/** On `GET /HOST`, the program sends 10 MB that the firewall drops, and then exchanges bytes with HOST. */
const PROGRAM = `const http = require("http"), udp = require("dgram").createSocket("udp4").unref(), port = process.argv[1];
  const exchange = async (host) => {
    for (let i = 0; i < 200; i++) await new Promise((done) => udp.send(Buffer.alloc(50000), 514 + i % 2, host, done));
    await new Promise((done) => http
      .request({ host, port: ${PORTS.host}, method: "POST", agent: false }, (reply) => reply.resume().on("end", done))
      .end(Buffer.alloc(${UPLOAD_BYTES})));
  };
  process.on("SIGTERM", () => process.exit());
  if (port === "0") exchange("${FAR.internet}");
  else http.createServer(async (request, reply) => {
    if (request.method === "POST") return request.resume().on("end", () => reply.end(Buffer.alloc(${DOWNLOAD_BYTES})));
    if (request.url !== "/") await exchange(request.url.slice(1));
    reply.end();
  }).listen(port);`;
const FIREWALL = `table inet filter {
  chain first { type filter hook forward priority 10; udp dport 514 drop; }
  chain last { type filter hook postrouting priority 0; udp dport { 514, 515 } drop; }
}`;

const test = testUnless(
  missing("nft", "sysctl", "curl", "wg", "wireguard-go", "/usr/bin/python3", "/usr/lib/cni/bridge") ??
    (await whyNoDocker()),
);
let lab: Lab;
let host: Namespace;
let world: Namespace;
let cluster: LocalCluster;
let nomadPath: string;
let tarballSha256: string;
let sidecarAllocation: string;
let uplinkBytesAtStart: number;
const tunnels: ManagedProcess[] = [];

const shell = (at: Namespace, ...lines: string[]) =>
  at.exec("sh", "-ec", [`cd ${lab.folder.path}`, ...lines].join("\n"));
const nomad = (...args: string[]) =>
  host.exec("env", `NOMAD_ADDR=${cluster.nodes[0]!.nomad!.httpUrl}`, nomadPath, ...args);
const hypercore = (...args: string[]) =>
  nomad("alloc", "exec", "-i=false", sidecarAllocation, "/local/hypercore", ...args);
const call = (port: number, path = "") => world.exec("curl", "-sfm", "100", `http://${host.address}:${port}/${path}`);

async function bill() {
  const flags = ["--by=job", "--remainder", "--json"];
  const { rows, total, statements } = JSON.parse(await hypercore("cluster", "usage", ...flags)) as UsageDocument;
  return { total, key: statements[0]!.publicKey, of: (name: string | null) => rows.find(({ job }) => job === name)! };
}

async function verifiedChains(job: string, key: string) {
  await hypercore("proof", "export", job, "-o", "/tmp/proof.json");
  const verified = await hypercore("proof", "verify", "/tmp/proof.json", "--trust", key, "--json");
  return (JSON.parse(verified) as ReturnType<typeof proofVerifyDocument>).chains;
}

/** Returns the IP bytes of both uplinks, which are their frames without the 14 bytes of an Ethernet header. */
async function uplinkBytes(): Promise<number> {
  const links = JSON.parse(await host.exec("ip", "-json", "-stats", "link")) as {
    ifname: string;
    stats64: Record<"rx" | "tx", { bytes: number; packets: number }>;
  }[];
  return links
    .filter(({ ifname }) => ifname === "eth0" || ifname === "tundra")
    .flatMap(({ stats64 }) => [stats64.rx, stats64.tx])
    .reduce((sum, { bytes, packets }) => sum + bytes - 14 * packets, 0);
}

function expectWithinOnePercent(what: string, actual: number, expected: number): void {
  const ratio = actual / expected;
  expect({ what, ratio: Math.abs(ratio - 1) < 0.01 ? 1 : ratio }).toEqual({ what, ratio: 1 });
}

/** Each exchange of a job, or of the remainder for `null`, must be in its row, and all rows must add up to the uplinks. */
function expectBill(exchanges: [job: string | null, count: number][]) {
  return eventually(async () => {
    const { total, of } = await bill();
    for (const [job, count] of exchanges) {
      expectWithinOnePercent(`${job} out`, of(job).bytesOut, count * UPLOAD_BYTES);
      expectWithinOnePercent(`${job} in`, of(job).bytesIn, count * DOWNLOAD_BYTES);
    }
    expectWithinOnePercent("uplinks", total.bytesIn + total.bytesOut, (await uplinkBytes()) - uplinkBytesAtStart);
    return { total, of };
  }, WAIT);
}

async function wireHosts(): Promise<void> {
  await host.connect(world, "tundra");
  await shell(host, "umask 077", "for n in 1 2; do wg genkey | tee key$n | wg pubkey > public$n; done");
  for (const [at, own, other] of [
    [host, 1, 2],
    [world, 2, 1],
  ] as const) {
    // The control sockets of wireguard-go share one directory, so the name must be unique on the machine.
    const wireguard = `enc${own}-${process.pid}`;
    tunnels.push(await at.start(wireguard, "wireguard-go", "--foreground", wireguard));
    await eventually(() => at.exec("wg", "show", wireguard), WAIT);
    await shell(
      at,
      `ip link add wt0 type vxlan id 7 dstport 4789 remote ${lab.space(other - 1).address} dev eth0`,
      `wg set ${wireguard} listen-port 51820 private-key key${own}`,
      `wg set ${wireguard} peer $(cat public${other}) allowed-ips 10.62.0.0/24 endpoint 10.60.0.${other}:51820`,
      ...["tundra", "wt0", wireguard].map(
        (name, i) => `ip address add 10.6${i}.0.${own}/24 dev ${name}; ip link set ${name} up`,
      ),
    );
    await at.start(`sink-${own}`, process.execPath, "-e", PROGRAM, String(PORTS.host));
  }
  await shell(world, `ip address add ${FAR.internet} dev eth0`);
  await shell(
    host,
    `ip route add ${FAR.internet} dev eth0`,
    `ip route add default via ${FAR.vxlan} metric 500`,
    `echo '${FIREWALL}' | nft -f -`,
  );
}

async function startAgents(docker: DockerEngine): Promise<void> {
  cluster = await lab.startCluster({
    nodes: 1,
    nomad: "later",
    sidecars: false,
    drivers: ["docker"],
    folderPrefix: FOLDER_PREFIX,
    consulConfig: () => ({ client_addr: "0.0.0.0" }),
    nomadConfig: () => ({
      client: { network_interface: "eth0", cni_path: "/usr/lib/cni" },
      plugin: [
        { docker: [{ config: [{ endpoint: docker.endpoint, gc: [{ image: false }] }] }] },
        { raw_exec: [{ config: [{ enabled: true }] }] },
        ...allowingMeter().plugin,
      ],
    }),
  });
  const binary = await findBinary("nomad", { env: process.env, progress: quiet });
  nomadPath = binary.path;
  const node = cluster.nodes[0]!;
  const chroot = execChroot([...nodeJsLibraries(), pathOfTool("nft"), pathOfTool("ip")]);
  node.nomad = node.createNomad({ binary, servers: 1, chroot });
  await node.nomad.start();
  await node.nomad.waitReady();
}

/** Runs the sidecar's job, and waits until /readyz has these uplinks. */
async function deploySidecar(trafficUplinks: string[], settings = {}): Promise<void> {
  const variables = {
    install: { id: "bills" },
    clients: {
      namespace: "default",
      node_pool: "default",
      datacenters: ["*"],
      consul_datacenter: "dc1",
      excluded: [],
      priority: 10,
    },
    tarballs: {
      [process.arch === "x64" ? "amd64" : process.arch]: {
        url: "http://127.0.0.1:8099/ibrl.tar.gz",
        sha256: tarballSha256,
      },
    },
    settings: {
      IBRL_GRPC_BIND_ADDR: "127.0.0.1:8000",
      IBRL_TRAFFIC_METER: "nft",
      IBRL_USAGE_PERIOD: "20s",
      IBRL_PROOF_INTERVAL: "5s",
      ...settings,
    },
    state: "sticky",
    ports: { grpc: 8000, http: 8001, probe: 8862 },
    check: { address: "127.0.0.1", port: "http" },
    stagger: "30s",
  };
  // On a busy machine, the shipped CPU share is too small for the commands that run in the allocation.
  const job = readFileSync(join(builtProject(), SIDECAR_JOB_FILE), "utf8").replace(/cpu += 100$/m, "cpu = 1500");
  const [file, variablesFile] = [join(lab.folder.path, "sidecar.nomad.hcl"), join(lab.folder.path, "sidecar.vars.hcl")];
  writeFileSync(file, job);
  writeFileSync(variablesFile, varFile(variables));
  await nomad("job", "run", "-detach", `-var-file=${variablesFile}`, file);
  await eventually(async () => {
    const allocations = JSON.parse(await nomad("job", "allocs", "-json", "hypercore-ibrl")) as Allocation[];
    const running = allocations.find(({ ClientStatus }) => ClientStatus === "running");
    if (running === undefined) throw new Error(`no sidecar runs: ${JSON.stringify(allocations)}`);
    sidecarAllocation = running.ID;
    expect(JSON.parse(await host.exec("curl", "-s", "http://127.0.0.1:8001/readyz"))).toMatchObject({ trafficUplinks });
  }, WAIT);
}

/** A job without a port makes one exchange with the internet when it is dispatched. */
async function runJob(ID: "docker" | "bridge" | "batch" | "late", port = 0): Promise<void> {
  const Config = { command: process.execPath, args: ["-e", PROGRAM, String(port)] };
  const inDocker = { Driver: "docker", Config: { image: IMAGE, ports: ["http"], ...Config } };
  const Networks = [
    { Mode: ID === "docker" ? "host" : "bridge", ReservedPorts: port === 0 ? [] : [{ Label: "http", Value: port }] },
  ];
  const Job = nomadJob(ID, [Config.command, ...Config.args], {
    job: port === 0 ? { Type: "batch", ParameterizedJob: {} } : {},
    group: { Networks },
    task: { Resources: { CPU: 500 }, ...(ID === "docker" && inDocker) },
  });
  const file = join(lab.folder.path, "job.json");
  writeFileSync(file, JSON.stringify({ Job }));
  await nomad("job", "run", "-detach", "-json", file);
  await (port === 0 ? nomad("job", "dispatch", "-detach", ID) : eventually(() => call(port), WAIT));
}

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 2 });
  await lab.preventRetransmissions();
  [host, world] = [lab.space(0), lab.space(1)];
  await wireHosts();
  await host.start("web", "/usr/bin/python3", "-m", "http.server", "--bind=127.0.0.1", "8099");
  const tarball = await packTarball(builtProject());
  writeFileSync(join(lab.folder.path, "ibrl.tar.gz"), tarball);
  tarballSha256 = createHash("sha256").update(tarball).digest("hex");
  const engine = await lab.startDocker(0);
  await engine.makeImage(IMAGE, [process.execPath], []);
  await startAgents(engine);
  await deploySidecar(["eth0", "tundra"]);
  uplinkBytesAtStart = await uplinkBytes();
}, 900_000);

afterAll(async () => {
  for (const tunnel of tunnels) await tunnel.stop();
  await lab?.end();
}, TIMEOUT_MS);

test(
  "traffic meter: bills both uplinks, and nothing that the firewall drops",
  async () => {
    await runJob("batch");
    await runJob("docker", PORTS.docker);
    await runJob("bridge", PORTS.bridge);
    for (const port of Object.values(PORTS)) for (const to of [FAR.internet, FAR.lan]) await call(port, to);
    const { of } = await expectBill([
      ["batch", 1],
      ["docker", 2],
      ["bridge", 2],
      [null, 2],
    ]);
    for (const job of ["batch", "docker", "bridge"])
      expect(of(job)).toMatchObject({ partial: false, portsOnly: false });
  },
  TIMEOUT_MS,
);

test(
  "traffic meter: bills a tunnel's bytes once, and marks the jobs that sent them",
  async () => {
    await call(PORTS.docker, FAR.vxlan);
    await call(PORTS.bridge, FAR.wireguard);
    for (const to of [FAR.vxlan, FAR.wireguard]) await call(PORTS.host, to);
    const { of } = await expectBill([
      ["docker", 2],
      ["bridge", 2],
    ]);
    expect(["batch", "docker", "bridge"].map((job) => of(job).partial)).toEqual([false, true, true]);
  },
  TIMEOUT_MS,
);

test(
  "run record: has the bytes and the marks of the bill",
  async () => {
    for (const job of ["docker", "bridge"]) await nomad("job", "stop", "-detach", job);
    for (const job of ["batch", "docker", "bridge"])
      await eventually(async () => {
        const { of, key } = await bill();
        const { bytesIn, bytesOut, partial, portsOnly } = of(job);
        const chains = await verifiedChains(job, key);
        expect(chains).toMatchObject([{ ended: "complete", traffic: { bytesIn, bytesOut, partial, portsOnly } }]);
      }, WAIT);
  },
  TIMEOUT_MS,
);

test(
  "traffic meter: counts on while a firewall that was saved as its log says is changed and reloaded",
  async () => {
    expect(await nomad("alloc", "logs", "-stderr", sidecarAllocation)).toContain(SAVE_FIREWALL_COMMAND);
    await shell(
      host,
      `${SAVE_FIREWALL_COMMAND} > saved.nft`,
      "sed -i 's/514, 515/514, 515, 999/' saved.nft",
      "nft -f saved.nft",
    );
    expect(await host.exec("nft", "list", "table", "inet", "filter")).toContain("999");
    expect(await host.exec("iptables", "-t", "nat", "-S")).toContain("CNI-");
    await call(PORTS.host, FAR.internet);
    await expectBill([]);
  },
  TIMEOUT_MS,
);

test(
  "run record: has the bytes that were sent between the last sample and the sidecar's stop",
  async () => {
    await runJob("late", PORTS.bridge);
    await deploySidecar(["eth0"], { IBRL_TRAFFIC_UPLINKS: "eth0", IBRL_PROOF_INTERVAL: "5m" });
    await eventually(() => hypercore("proof", "export", "late", "-o", "/tmp/proof.json"), WAIT);
    await call(PORTS.bridge, FAR.internet);
    await deploySidecar(["eth0", "tundra"]);
    await nomad("job", "stop", "-detach", "late");
    await eventually(async () => {
      const [chain] = await verifiedChains("late", (await bill()).key);
      expect(chain?.ended).toBe("complete");
      expectWithinOnePercent("record", chain?.traffic?.bytesOut ?? 0, UPLOAD_BYTES);
    }, WAIT);
  },
  TIMEOUT_MS,
);

test(
  "--traffic-uplinks: replaces the detected uplinks",
  async () => {
    await deploySidecar(["wt0"], { IBRL_TRAFFIC_UPLINKS: "wt0,eth7" });
    expect(await host.exec("nft", "list", "ruleset")).toMatch(/set uplinks \{\s+type ifname\s+elements = \{ "wt0" \}/);
  },
  TIMEOUT_MS,
);
