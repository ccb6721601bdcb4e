/**
 * `node build/test/harness/make-release-fixture.js COMMIT` runs that release on three nodes for about six minutes, and
 * saves what it has stored in test/vectors/releases/. It needs root. The cluster gets its own network namespace and host
 * name, so that the fixture says nothing about this machine.
 */
import { execFile, execFileSync, spawnSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { cpSync, existsSync, mkdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { hostname, tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { type LocalCluster, type LocalNode, withoutClusterVariables } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { localEnvironment } from "./built-cli.js";
import { eventually, quiet, startTestCluster, stopTestCluster, testRunFolder } from "./cluster.js";
import { filesBelow, KEY_NUMBERS, publicKeyOf, RELEASE_FIXTURES, writeKey } from "./release-fixtures.js";
import { ledgerFiles } from "./release-ledgers.js";
import { builtRelease } from "./released.js";
import { copyStateDirectory } from "./state-copy.js";

const MAX_BYTES = 200_000;
const SECRET_FILES = ["identity.pem", "identity.next.pem", "probe.key", "api.token"];
/** Releases up to 0.4 count only the traffic on a workload's ports. */
const WORKLOAD = { address: "10.0.0.1", port: 8080 };
/** Packets to this neighbour leave through a veth pair and end there. */
const NEIGHBOUR = "10.0.0.2";
const NETWORK = `link set lo up
link add eth0 type veth peer name wire0
address add ${WORKLOAD.address}/24 dev eth0
link set eth0 up
link set wire0 up
neighbour add ${NEIGHBOUR} lladdr 02:00:00:00:00:02 dev eth0
route add default via ${NEIGHBOUR}`;
const WITHIN = { timeoutMs: 60_000, everyMs: 2_000 };
const env = withoutClusterVariables(localEnvironment());

/** One release on a running cluster. Only node-1 places workloads and counts traffic, and only its state directory is saved. */
class Capture {
  readonly #sidecars: SidecarProcess[];
  readonly #first: SidecarProcess;
  /** The fixture is put together in this directory. */
  readonly output: string;

  constructor(
    private readonly cluster: LocalCluster,
    private readonly run: RunFolder,
    private readonly project: string,
  ) {
    this.#sidecars = cluster.nodes.map((node) => this.#createSidecar(node));
    this.#first = this.#sidecars[0] as SidecarProcess;
    this.output = join(run.path, "fixture");
    mkdirSync(join(this.output, "exports"), { recursive: true });
  }

  async start(): Promise<void> {
    // A sidecar looks for a shortage only if an interface other than loopback has its address.
    execFileSync("ip", ["address", "replace", `${this.#node(1).address}/32`, "dev", "eth0"]);
    const nomad = await this.#startNomad(0);
    await this.#registerDatabase(1);
    for (const [index, sidecar] of this.#sidecars.entries()) {
      writeKey(sidecar.stateFolder, "identity.pem", index + 1);
      await sidecar.start();
    }
    await Promise.all([nomad, ...this.#sidecars].map((service) => service.waitReady()));
  }

  /** Uses each feature that stores something. */
  async use(): Promise<void> {
    await this.#waitForKey(/pins\/dc1\/node-1/);
    writeKey(this.#first.stateFolder, "identity.next.pem", KEY_NUMBERS.rotated);
    await this.#waitForKey(/rotations\//);
    const nodes = [KEY_NUMBERS.rotated, 2, 3].map((key, index) => `node-${index + 1}=${publicKeyOf(key)}`);
    const keyFile = writeKey(this.run.path, "operator.pem", KEY_NUMBERS.operator);
    await this.#command("trust", "allow", ...nodes, `--key-file=${keyFile}`);
    cpSync(`${keyFile}.list`, join(this.output, "exports/operator.pem.list"));
    await this.#command("policy", "put", "nomad/policies/permissive.json", "--name=stored");
    const workload = ["--image-ref=raw_exec:///bin/sleep?arg=600", "--cpu=0.1", "--mem=32", "--request-id=fixture"];
    await this.#command(
      "cluster",
      "spawn",
      ...workload,
      `--ports=${WORKLOAD.port}:${WORKLOAD.port}`,
      "--policy=stored",
    );
    await sleep(10_000); // The traffic meter must first learn of the allocation.
    await sendTraffic();
    if (this.#isAtLeast(16)) await this.#exhaustDescriptors();
    // Without a fault to wait for, the sidecars still need a minute to rate their peers and to report the traffic.
    await (this.#isAtLeast(4) ? this.#useFaultHandling() : sleep(60_000));
    await this.#waitForKey(/usage\//);
    await this.#waitForKey(/node-1\/proofs/);
  }

  /** Makes node-3 lose half of its probes, until it has an incident and the placement leader has acted on it. */
  async #useFaultHandling(): Promise<void> {
    const { address, ports } = this.#node(2);
    const loss = `ip daddr ${address} udp dport ${ports.sidecarProbe} numgen random mod 2 == 0 drop`;
    execFileSync("nft", [`table ip fault { chain in { type filter hook input priority 0; ${loss}; }; }`]);
    // These clients start only now, so that the workload runs on node-1.
    for (const index of [1, 2]) await this.#startNomad(index);
    await this.#command("silence", "add", "node-2", "--kind=slow", "--up-to=200ms", "--for=2d", "--reason=new cable");
    if (this.#isAtLeast(10)) await this.#command("policy", "put", "by-db", "--near=primary.db");
    if (this.#isAtLeast(13)) await this.#failOverDatabase();
    await this.#waitForKey(/incidents\/dc1\/list\//);
    await this.#waitForKey(/placement\/dc1\/eligibility/, 180_000);
    if (this.#isAtLeast(14)) await this.#waitForText("failovers", '"outcome"', 180_000);
    if (this.#isAtLeast(10)) await this.#command("cluster", "pause", "--for=1h");
  }

  /** Leaves node-2's sidecar without free file descriptors until that has an incident, and then silences its kind. */
  async #exhaustDescriptors(): Promise<void> {
    const prlimit = (...flags: string[]) => execFileSync("prlimit", [`--pid=${this.#sidecars[1]?.pid}`, ...flags]);
    const usual = prlimit("--nofile", "--output=SOFT", "--noheadings").toString().trim();
    prlimit("--nofile=8:");
    const isStored = async () => {
      const incidents = await this.#node(0).consul.getJson<{ Value: string }[]>(
        "/v1/kv/ibrl/v1/incidents/dc1/list/?recurse",
      );
      return incidents.some(({ Value }) => atob(Value).includes("file descriptors"));
    };
    await eventually(isStored, { ...WITHIN, timeoutMs: 300_000 });
    prlimit(`--nofile=${usual}:`);
    await this.#command("silence", "add", "node-2", "--kind=too-busy", "--for=2d", "--reason=low ulimit");
  }

  /** Moves the primary from node-2 to node-1, and waits until the placement leader has stored that move. */
  async #failOverDatabase(): Promise<void> {
    await this.#waitForKey(/target-history/);
    await this.#node(1).consul.request("/v1/agent/service/deregister/db", { method: "PUT" });
    await this.#registerDatabase(0);
    await this.#waitForText("target-history", "node-1");
  }

  async #registerDatabase(index: number): Promise<void> {
    const body = JSON.stringify({ Name: "db", Port: 5432, Tags: ["primary"] });
    await this.#node(index).consul.request("/v1/agent/service/register", { method: "PUT", body });
  }

  /** Saves KV while the sidecars hold their locks, and the state directory after they have written it at their stop. */
  async save(): Promise<void> {
    const exported = (name: string) => join(this.output, "exports", name);
    const [job] = (await this.#node(0).nomad?.getJson<{ ID: string }[]>("/v1/jobs")) ?? [];
    const id = job?.ID ?? "";
    await this.#command("trust", "export", "-o", exported("records.json"));
    await this.#command("cluster", "usage", "--json", "-o", exported("usage.json"));
    writeFileSync(exported("decision.json"), await this.#command("cluster", "explain", id, "--json"));
    const entries = await this.#node(0).consul.getJson<{ Key: string; Value: string | null }[]>("/v1/kv/?recurse");
    const kv = entries.map(({ Key, Value }) => [Key, Buffer.from(Value ?? "", "base64").toString()]);
    writeJson(join(this.output, "kv.json"), Object.fromEntries(kv));
    writeJson(join(this.output, "capture.json"), { capturedAtMs: Date.now(), job: id });
    await this.#command("cluster", "stop", `--id=${id}`);
    await sleep(6_000); // The sidecar's next sample closes the run record.
    await this.#command("proof", "export", id, "-o", exported("run-record.json"));
    await Promise.all(this.#sidecars.map((sidecar) => sidecar.stop(20_000)));
    copyStateDirectory(this.#first.stateFolder, join(this.output, "state"));
    for (const name of SECRET_FILES) rmSync(join(this.output, "state", name), { force: true });
  }

  /** Call it after save(), because the runs keep this process busy. */
  async saveLedgers(): Promise<void> {
    if (!this.#isAtLeast(15)) return;
    mkdirSync(join(this.output, "ledgers"));
    for (const [name, value] of await ledgerFiles(this.project))
      writeFileSync(join(this.output, "ledgers", name), value);
  }

  /** Throws if the fixture is too large, or has a secret or one of the words, also inside a signed record. */
  check(words: readonly string[]): void {
    const secrets = this.#sidecars
      .flatMap(({ stateFolder }) => SECRET_FILES.map((name) => join(stateFolder, name)))
      .flatMap((path) => (existsSync(path) ? readFileSync(path, "utf8").trim().split("\n") : []));
    let bytes = 0;
    for (const name of filesBelow(this.output)) {
      const text = readFileSync(join(this.output, name), "latin1");
      const decoded = (text.match(/[\w+/]{40,}/g) ?? []).map((run) => Buffer.from(run, "base64").toString("latin1"));
      const has = (word: string) => [text, ...decoded].some((each) => each.includes(word));
      if (secrets.some(has)) throw new Error(`${name} contains a private key or a token`);
      if (words.some(has)) throw new Error(`${name} contains ${String(words.find(has))}`);
      bytes += text.length;
    }
    if (bytes > MAX_BYTES) throw new Error(`The fixture has ${bytes} bytes, and the limit is ${MAX_BYTES}`);
  }

  #createSidecar({ index, name, address, ports, consul }: LocalNode): SidecarProcess {
    const placer = [
      "--enable-placement",
      "--job-drivers=raw_exec",
      `--cluster-policy=${join(this.project, "nomad/policies/permissive.json")}`,
      ...(this.#isAtLeast(4) ? ["--nomad-eligibility=on"] : []),
      ...(this.#isAtLeast(10) ? ["--nomad-policies=by-db"] : []),
    ];
    const sidecar = new SidecarProcess({
      nodeName: name,
      address,
      ports,
      folder: join(this.run.path, name),
      host: { run: this.run, env },
      consulAddr: consul.httpAddr,
      nomadAddr: `${address}:${ports.nomadHttp}`,
      args: [
        `--operator-key=${publicKeyOf(KEY_NUMBERS.operator)}`,
        "--beacon-price=0.05",
        "--proof-interval=5s",
        "--usage-period=30s",
        "--bandwidth-test-mb=0", // Peers on loopback are not tested.
        ...(index === 0 ? ["--traffic-meter=nft", ...placer] : ["--traffic-meter=off"]),
      ],
    });
    sidecar.project = this.project;
    return sidecar;
  }

  async #startNomad(index: number): Promise<NomadAgent> {
    const node = this.#node(index);
    node.nomad = node.createNomad({ binary: await findBinary("nomad", { env, progress: quiet }), servers: 1 });
    await node.nomad.start();
    return node.nomad;
  }

  #node(index: number): LocalNode {
    return this.cluster.nodes[index] as LocalNode;
  }

  #isAtLeast(minor: number): boolean {
    const [ownMajor = 0, ownMinor = 0] = releaseName(this.project).split(".").map(Number);
    return ownMajor > 0 || ownMinor >= minor;
  }

  /** Runs a command of the release on node-1 until it succeeds, and returns its output. */
  async #command(...args: string[]): Promise<string> {
    console.log(`hypercore ${args.slice(0, 2).join(" ")}`);
    const own = { IBRL_API_TOKEN_FILE: this.#first.apiTokenFile, IBRL_STATE_DIR: this.#first.stateFolder };
    const options = { cwd: this.project, env: { ...env, ...this.cluster.environment(), ...own } };
    const attempt = () => promisify(execFile)(process.execPath, ["bin/run.js", ...args], options);
    return (await eventually(attempt, WITHIN)).stdout;
  }

  /** Waits until one of the placement leader's keys contains the text. */
  async #waitForText(name: string, text: string, timeoutMs = WITHIN.timeoutMs): Promise<void> {
    const read = () => this.#node(0).consul.getJson(`/v1/kv/ibrl/v1/placement/dc1/${name}?raw`);
    await eventually(async () => JSON.stringify(await read()).includes(text), { ...WITHIN, timeoutMs });
  }

  async #waitForKey(pattern: RegExp, timeoutMs = 90_000): Promise<void> {
    console.log(`Waiting for the key ${String(pattern)}`);
    await eventually(
      async () => {
        const keys = await this.#node(0).consul.getJson<string[]>("/v1/kv/?keys");
        if (!keys.some((key) => pattern.test(key))) throw new Error(`Consul has only ${keys.join(", ")}`);
      },
      { ...WITHIN, timeoutMs },
    );
  }
}

/** Returns "0.12" for version 0.12.3. */
function releaseName(project: string): string {
  const { version } = JSON.parse(readFileSync(join(project, "package.json"), "utf8")) as { version: string };
  return version.split(".").slice(0, 2).join(".");
}

function writeJson(path: string, value: unknown): void {
  writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);
}

/** Sends 100 IP packets of 1,000 bytes from the workload's port. */
async function sendTraffic(): Promise<void> {
  const socket = createSocket("udp4").bind(WORKLOAD);
  for (let i = 0; i < 100; i++) await new Promise((sent) => socket.send(Buffer.alloc(972), 9, NEIGHBOUR, sent));
  socket.close();
}

async function capture(run: RunFolder, project: string): Promise<void> {
  const target = join(RELEASE_FIXTURES, releaseName(project));
  if (existsSync(target)) throw new Error(`${target} exists, and a release's fixture is never made again`);
  if (readlinkSync("/proc/self/ns/uts") === readlinkSync(`/proc/${process.ppid}/ns/uts`))
    throw new Error("Name only the commit. The script passes the second argument to itself, inside its namespaces");
  const machine = hostname();
  execFileSync("hostname", ["fixture"]);
  execFileSync("ip", ["-batch", "-"], { input: NETWORK });
  const cluster = await startTestCluster({
    sidecars: false,
    nomadConfig: () => ({ client: { network_interface: "eth0" } }),
  });
  try {
    const release = new Capture(cluster, run, project);
    await release.start();
    await release.use();
    await release.save();
    await release.saveLedgers();
    // A shorter name would occur in the signatures by chance.
    release.check([`${tmpdir()}/`, ...(machine.length > 4 ? [machine] : [])]);
    cpSync(release.output, target, { recursive: true });
    console.log(`Saved ${target}`);
  } finally {
    await stopTestCluster(cluster);
  }
}

const [commit, builtProject] = process.argv.slice(2);
if (commit === undefined || process.geteuid?.() !== 0) {
  console.error("Usage, as root: node build/test/harness/make-release-fixture.js COMMIT");
  process.exit(2);
}
const folder = testRunFolder();
try {
  if (builtProject !== undefined) await capture(folder, builtProject);
  else {
    // The release and the agents may have to be downloaded, so the script enters the namespaces only afterwards.
    const project = await builtRelease(folder, commit);
    for (const name of ["consul", "nomad"] as const) await findBinary(name, { env, progress: quiet });
    const again = ["--net", "--uts", process.execPath, import.meta.filename, commit, project];
    process.exitCode = spawnSync("unshare", again, { stdio: "inherit" }).status ?? 1;
  }
} finally {
  await folder.remove();
}
