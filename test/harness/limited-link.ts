/** Connects network namespaces by a rate-limited link, for tests of bandwidth measurement. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { type Namespace, NamespaceNetwork } from "./netns.js";

const PROGRAM = join(import.meta.dirname, "bandwidth-end-worker.js");
const PORT = "8862";

export interface Limit {
  mbit: number;
  /** The token bucket's burst size in tc's notation. Clouds and traffic shapers allow such bursts too. */
  burst?: string;
  /** A packet waits in the shaper's queue for at most this long. */
  bufferMs?: number;
  roundTripMs?: number;
}

export interface EndResult {
  ok?: boolean;
  reason?: string;
  kbit?: number;
  isSteady?: boolean;
  octets: number;
  ms?: number;
  cpuMs: number;
}

/** Returns the rate that is available to IP packets. tc's rate also counts Ethernet headers. */
export function ipKbit({ mbit }: Limit): number {
  return (mbit * 1_000 * 1_500) / 1_514;
}

export class LimitedLink {
  #sender: ManagedProcess | undefined;
  #delay: ManagedProcess | undefined;

  private constructor(
    private readonly network: NamespaceNetwork,
    readonly node: Namespace,
    readonly tester: Namespace,
    readonly bystander: Namespace,
  ) {}

  static async create(folder: RunFolder): Promise<LimitedLink> {
    const network = await NamespaceNetwork.create(3, folder);
    const [node, tester, bystander] = network.nodes as [Namespace, Namespace, Namespace];
    const link = new LimitedLink(network, node, tester, bystander);
    link.#sender = await node.start("sender", process.execPath, PROGRAM, "send", node.address, PORT);
    await waitFor("sender", () => (link.#sender?.tail(1).includes("ready") === true ? true : undefined), {
      timeoutMs: 10_000,
      process: link.#sender,
    });
    return link;
  }

  async limit({ mbit, burst = "32kb", bufferMs = 50, roundTripMs }: Limit): Promise<void> {
    const { node, tester } = this;
    await node.exec(
      "tc",
      "qdisc",
      "replace",
      "dev",
      "eth0",
      "root",
      "tbf",
      "rate",
      `${String(mbit)}mbit`,
      "burst",
      burst,
      "latency",
      `${String(bufferMs)}ms`,
    );
    await this.#delay?.stop();
    this.#delay = undefined;
    if (roundTripMs === undefined) return;
    this.#delay = await tester.delay(node, roundTripMs);
  }

  /** Runs bandwidth tests, and returns the results that the tester measured. */
  async test(rounds: number): Promise<EndResult[]> {
    const printed = await this.tester.exec(
      process.execPath,
      PROGRAM,
      "receive",
      this.node.address,
      PORT,
      String(rounds),
    );
    return linesOf(printed);
  }

  /**
   * Measures how `test` affects a third host that pings the node. Returns the largest added delay, and for how long the
   * added delay was at least 10 ms.
   */
  async measureImpact(duringMs: number, test: () => Promise<unknown>): Promise<{ worstMs: number; forMs: number }> {
    const ping = (ms: number) =>
      this.bystander
        .exec(process.execPath, PROGRAM, "ping", this.node.address, PORT, String(ms))
        .then((text) => (JSON.parse(text) as { roundTrips: { atMs: number; ms: number }[] }).roundTrips);
    const idle = (await ping(500)).map(({ ms }) => ms).sort((a, b) => a - b);
    const usualMs = idle[Math.floor(idle.length / 2)] ?? 0;
    const [roundTrips] = await Promise.all([ping(duringMs), sleep(300).then(test)]);
    const slow = roundTrips.filter(({ ms }) => ms - usualMs >= 10);
    return {
      worstMs: Math.max(0, ...roundTrips.map(({ ms }) => ms - usualMs)),
      forMs:
        slow.length === 0
          ? 0
          : Math.max(...slow.map(({ atMs }) => atMs)) - Math.min(...slow.map(({ atMs }) => atMs)) + 10,
    };
  }

  /** Returns the results of all tests so far, as the tested node recorded them. */
  sent(): EndResult[] {
    return linesOf(this.#sender?.tail(10_000) ?? "").filter((line) => "octets" in line);
  }

  remove(): Promise<void> {
    return this.network.remove();
  }
}

function linesOf(text: string): EndResult[] {
  return text
    .split("\n")
    .filter((line) => line.startsWith("{"))
    .map((line) => JSON.parse(line) as EndResult);
}
