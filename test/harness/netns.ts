/**
 * Builds a virtual network for fault tests, with one namespace per node and a hub namespace that bridges them. Tests
 * can cut links, drop packets (iptables), delay them (small C programs) and limit rates (tc tbf). Users other than root
 * get a user namespace (`unshare -Urn`).
 *
 *   node 1 (10.77.0.1, eth0) ──┐
 *   node 2 (10.77.0.2, eth0) ──┤ br0 in the hub, isolated from the machine's own network
 *
 * The namespaces are anonymous and exist only while a process holds them, so killing the run removes the network.
 */
import { execFile } from "node:child_process";
import { readlinkSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { NamespacePlacement } from "../../src/dev/cluster-nodes.js";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { missing, toolPath } from "./needs.js";
import { NamespaceRelay } from "./netns-relay.js";

const run = promisify(execFile);
const isRoot = process.getuid?.() === 0;
/** Root needs no user namespace, and without one Nomad can still use mounts and control groups. */
const UNSHARE = isRoot ? ["unshare", "-n"] : ["unshare", "-Urn"];

/** Returns why network namespaces cannot be used, or null if they can. `tools` lists programs needed besides `ip`. */
export async function whyNoNamespaces(...tools: ("iptables" | "tc")[]): Promise<string | null> {
  if (process.platform !== "linux") return `network namespaces are Linux's; this is ${process.platform}`;
  const absent = missing("ip", ...tools);
  if (absent !== null) return absent;
  const script = [
    "ip link add ns-try type bridge",
    ...tools.map((tool) => (tool === "tc" ? "tc qdisc show dev lo" : "iptables -S")),
  ].join(" && ");
  try {
    await run(UNSHARE[0] as string, [...UNSHARE.slice(1), "sh", "-c", script], { env: toolEnvironment("/tmp") });
    return null;
  } catch (error) {
    const { stderr, message } = error as Error & { stderr?: string };
    return `network namespaces cannot be used here: ${(stderr || message).trim()}`;
  }
}

export class Namespace {
  readonly #relay: NamespaceRelay;

  constructor(
    readonly address: string,
    /** The name of the namespace's bridge port in the hub. */
    private readonly port: string,
    private readonly hub: readonly string[],
    /** This command prefix runs a program inside the namespace. */
    readonly prefix: readonly string[],
    /** The process with this ID keeps the namespace alive. */
    private readonly pid: number,
    private readonly folder: RunFolder,
  ) {
    this.#relay = new NamespaceRelay(prefix, join(folder.path, `relay-${port}`), folder);
  }

  /** Returns the `placement` option that makes `startLocalCluster` run a node in this namespace. */
  get placement(): NamespacePlacement {
    return { address: this.address, prefix: this.prefix, forward: (address) => this.#relay.forward(address) };
  }

  /** Starts a program inside the namespace. It runs until it is stopped or the run directory is removed. */
  start(name: string, command: string, ...args: string[]): Promise<ManagedProcess> {
    return startProgram(name, [...this.prefix, command, ...args], this.folder);
  }

  /** Returns a loopback host:port that forwards to a TCP port inside the namespace, for gRPC clients and the CLI. */
  forward(port: number, address: string = this.address): Promise<string> {
    return this.#relay.forward(`${address}:${port}`);
  }

  /** Runs a program inside the namespace and resolves with its stdout. Rejects with its stderr. */
  async exec(command: string, ...args: string[]): Promise<string> {
    return execIn(this.prefix, [command, ...args], this.folder);
  }

  /** Adds a direct link to another namespace. Both ends have this name, and are down. */
  async connect(other: Namespace, name: string): Promise<void> {
    await this.exec("ip", "link", "add", name, "type", "veth", "peer", "name", name, "netns", String(other.pid));
  }

  /** Partitions the node. The link goes down on the hub's side, so the node keeps its address and routes. */
  async cut(): Promise<void> {
    await execIn(this.hub, ["ip", "link", "set", this.port, "down"], this.folder);
  }

  async heal(): Promise<void> {
    await execIn(this.hub, ["ip", "link", "set", this.port, "up"], this.folder);
  }

  /** Sets the MTU of the namespace's interface and of its bridge port. */
  async setMtu(bytes: number): Promise<void> {
    await execIn(this.hub, ["ip", "link", "set", this.port, "mtu", String(bytes)], this.folder);
    await this.exec("ip", "link", "set", "eth0", "mtu", String(bytes));
  }

  /** Randomly drops this share (0..1) of the incoming packets. A share of 0 ends the loss. This needs iptables. */
  async loseIncoming(lossRatio: number): Promise<void> {
    await this.exec("iptables", "-F", "INPUT");
    if (lossRatio === 0) return;
    const rule = [
      "-i",
      "eth0",
      "-m",
      "statistic",
      "--mode",
      "random",
      "--probability",
      String(lossRatio),
      "-j",
      "DROP",
    ];
    await this.exec("iptables", "-A", "INPUT", ...rule);
  }

  /** Limits the incoming rate at the bridge port, which queues packets for at most `queueMs`. */
  limitIncoming(bitsPerSecond: number, queueMs: number): Promise<void> {
    return this.#limitInHub(this.port, bitsPerSecond, queueMs);
  }

  /** Does the same for all traffic into the zone that `formZone` has formed around this namespace. */
  limitZoneIncoming(bitsPerSecond: number, queueMs: number): Promise<void> {
    return this.#limitInHub(`out-${this.port}`, bitsPerSecond, queueMs);
  }

  async #limitInHub(device: string, bitsPerSecond: number, queueMs: number): Promise<void> {
    const limit = ["tbf", "rate", `${bitsPerSecond}bit`, "burst", "16kb", "latency", `${queueMs}ms`];
    await execIn(this.hub, ["tc", "qdisc", "replace", "dev", device, "root", ...limit], this.folder);
  }

  /** Limits the outgoing rate with `tc tbf`. Passing null removes the limit. */
  async limitOutgoing(bitsPerSecond: number | null): Promise<void> {
    if (bitsPerSecond === null) await this.exec("tc", "qdisc", "del", "dev", "eth0", "root");
    else
      await this.exec(
        "tc",
        "qdisc",
        "replace",
        "dev",
        "eth0",
        "root",
        "tbf",
        "rate",
        `${bitsPerSecond}bit`,
        "burst",
        "16kb",
        "latency",
        "400ms",
      );
  }

  /**
   * Inserts lossy-wire.c into the namespace's link until the network is removed. Between `bad()` and `clean()`, it
   * drops `lossRatio` of the frames in both directions and delays each by up to `jitterMs`. This needs a C compiler and
   * /dev/net/tun.
   */
  async lossyWire({
    lossRatio,
    jitterMs,
  }: {
    lossRatio: number;
    jitterMs: number;
  }): Promise<{ bad(): void; clean(): void }> {
    const { folder, hub, port } = this;
    const [near, far, bridge] = [`near-${port}`, `far-${port}`, `br-${port}`];
    const wire = await this.#startInHub("lossy-wire", `wire-${port}`, [near, far, 100 * lossRatio, jitterMs]);
    await execIn(hub, ["ip", "link", "add", bridge, "type", "bridge"], folder);
    for (const [device, master] of [
      [near, bridge],
      [far, "br0"],
      [port, bridge],
    ] as const)
      await execIn(hub, ["ip", "link", "set", device, "master", master, "up"], folder);
    await execIn(hub, ["ip", "link", "set", bridge, "up"], folder);
    return { bad: () => wire.kill("SIGUSR1"), clean: () => wire.kill("SIGUSR2") };
  }

  /**
   * Moves this namespace and `others` to a switch of their own, whose link to the rest delays each direction by
   * `delayUs`. This needs a C compiler and /dev/net/tun.
   */
  async formZone(others: readonly Namespace[], delayUs: number): Promise<void> {
    const { folder, hub, port } = this;
    const [near, far, bridge] = [`in-${port}`, `out-${port}`, `zone-${port}`];
    await this.#startInHub("zone-wire", bridge, [near, far, delayUs]);
    await execIn(hub, ["ip", "link", "add", bridge, "up", "type", "bridge"], folder);
    await execIn(hub, ["ip", "link", "set", far, "master", "br0", "up"], folder);
    for (const device of [near, port, ...others.map((other) => other.port)])
      await execIn(hub, ["ip", "link", "set", device, "master", bridge, "up"], folder);
  }

  /** Returns the name of the TUN device through which `delay` routes the delayed packets. */
  get lateDevice(): string {
    return `late-${this.port}`;
  }

  /**
   * Delays `share` (0..1) of the packets to `other` by `delayMs`, until the returned process is stopped. This needs a C
   * compiler and /dev/net/tun.
   */
  async delay(other: Namespace, delayMs: number, share = 1): Promise<ManagedProcess> {
    const { lateDevice } = this;
    const args = [this.pid, other.pid, lateDevice, delayMs, share];
    const late = await this.#startInHub("late-replies", `${lateDevice}-${delayMs}`, args);
    for (const end of [this, other]) {
      await end.exec("ip", "link", "set", lateDevice, "up");
      await end.exec("sysctl", "-q", "-w", "net.ipv4.conf.all.rp_filter=0", `net.ipv4.conf.${lateDevice}.rp_filter=0`);
    }
    await this.exec("ip", "route", "replace", `${other.address}/32`, "dev", lateDevice, "src", this.address);
    return late;
  }

  /** Compiles a C program of the harness, starts it in the hub, and waits until it is ready. */
  async #startInHub(source: string, name: string, args: readonly (string | number)[]): Promise<ManagedProcess> {
    const program = join(this.folder.path, name);
    await run("cc", ["-O2", "-Wall", "-Werror", "-o", program, join(process.cwd(), `test/harness/${source}.c`)]);
    const started = await startProgram(name, [...this.hub, program, ...args.map(String)], this.folder);
    const isReady = () => started.tail(1).includes("ready") || undefined;
    await waitFor(name, isReady, { timeoutMs: 10_000, everyMs: 20, process: started });
    return started;
  }

  /** Closes the port forwards. NamespaceNetwork calls this. */
  close(): void {
    this.#relay.close();
  }
}

export class NamespaceNetwork {
  private constructor(
    readonly nodes: Namespace[],
    private readonly folder: RunFolder,
  ) {}

  /** Creates a network of 1 to 50 nodes. Its processes and files belong to `folder`, and are removed with it. */
  static async create(nodes: number, folder: RunFolder): Promise<NamespaceNetwork> {
    const hub = await holdNamespace("hub", UNSHARE, folder);
    await execIn(hub.prefix, ["ip", "link", "add", "br0", "type", "bridge"], folder);
    await execIn(hub.prefix, ["ip", "link", "set", "br0", "up"], folder);
    const made: Namespace[] = [];
    for (let i = 1; i <= nodes; i += 1) made.push(await addNode(i, hub.prefix, folder));
    return new NamespaceNetwork(made, folder);
  }

  /** Ends all processes of the run directory, which destroys the namespaces, and removes the directory. */
  async remove(): Promise<void> {
    for (const node of this.nodes) node.close();
    await this.folder.remove();
  }
}

async function addNode(i: number, hub: readonly string[], folder: RunFolder): Promise<Namespace> {
  const address = `10.77.0.${i}`;
  const port = `port${i}`;
  // The node shares the hub's user namespace, so `unshare` needs no -U.
  const { pid, prefix } = await holdNamespace(`node${i}`, [...hub, "unshare", "-n"], folder);
  await execIn(hub, ["ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", String(pid)], folder);
  await execIn(hub, ["ip", "link", "set", port, "master", "br0", "up"], folder);
  await execIn(prefix, ["ip", "addr", "add", `${address}/24`, "dev", "eth0"], folder);
  await execIn(prefix, ["ip", "link", "set", "lo", "up"], folder);
  await execIn(prefix, ["ip", "link", "set", "eth0", "up"], folder);
  return new Namespace(address, port, hub, prefix, pid, folder);
}

/**
 * Starts a sleeping process that keeps a new namespace alive. Returns its PID and the command prefix that enters the
 * namespace.
 */
async function holdNamespace(
  name: string,
  unshare: readonly string[],
  folder: RunFolder,
): Promise<{ pid: number; prefix: string[] }> {
  const holder = await startProgram(name, [...unshare, "sleep", "infinity"], folder);
  const pid = holder.pid as number;
  const enter = ["nsenter", "-t", String(pid), ...(isRoot ? [] : ["-U", "--preserve-credentials"]), "-n", "--"];
  // The namespace and its user map are complete only after nsenter(1) and unshare(1) have exec'd `sleep`.
  const hasExecedSleep = (): true | undefined =>
    /\/(unshare|nsenter)$/.test(readlinkSync(`/proc/${pid}/exe`)) ? undefined : true;
  await waitFor(`namespace ${name}`, hasExecedSleep, { timeoutMs: 10_000, everyMs: 10, process: holder });
  return { pid, prefix: enter };
}

/** Starts a program that logs to NAME.log in the run's directory, and ends with the run. */
export async function startProgram(name: string, [command = "", ...args]: readonly string[], folder: RunFolder) {
  const logFile = join(folder.path, `${name}.log`);
  const started = new ManagedProcess({ name, command, args, env: process.env, cwd: folder.path, logFile, run: folder });
  await started.start();
  return started;
}

async function execIn(prefix: readonly string[], command: readonly string[], folder: RunFolder): Promise<string> {
  const [program = "", ...args] = [...prefix, ...command];
  const { stdout } = await run(program, args, { env: toolEnvironment(folder.path) });
  return stdout;
}

/**
 * Returns the environment for network tools. It moves the iptables lock file, because only root can use the default
 * one.
 */
function toolEnvironment(folder: string): NodeJS.ProcessEnv {
  return { ...process.env, PATH: toolPath(), XTABLES_LOCKFILE: join(folder, "xtables.lock") };
}
