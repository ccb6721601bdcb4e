/** Runs the production scanner of one simulated host, and models the sockets that it uses. */
import type { ScanFlow, ScanNetwork, ScanProbe, ScanTarget } from "../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../src/sidecar/probe/scan/scanner.js";
import type { SimulatedHost, SimulatedNetwork } from "./simulated-network.js";

export const PROBE_BYTES = 140;
const TIMEOUT_MS = 1_000;

interface SimulatedFlow extends ScanFlow {
  sourcePort: number;
}

export class SimulatedScans implements ScanNetwork {
  readonly scanner: Scanner;
  /** The scanner has reported these peers as limiting the rate. */
  readonly rateLimits: string[] = [];
  probesThisSecond = 0;
  openFlows = 0;
  readonly #firstRegularPort: number;
  readonly #replacedPorts = new Map<number, number>();

  constructor(
    private readonly network: SimulatedNetwork,
    private readonly host: SimulatedHost,
  ) {
    const { time: clock, random } = network;
    const onRateLimit = (id: string): void => void this.rateLimits.push(id);
    this.scanner = new Scanner({ network: this, clock, random, intervalMs: 1_000, onResult: rethrow, onRateLimit });
    this.#firstRegularPort = this.#randomPort();
  }

  /** Returns the source port of the regular probes to the host with this number. */
  regularPortTo(peer: number): number {
    return this.#replacedPorts.get(peer) ?? this.#firstRegularPort;
  }

  async openFlow(): Promise<SimulatedFlow> {
    this.openFlows += 1;
    return { sourcePort: this.#randomPort(), close: () => void (this.openFlows -= 1) };
  }

  /** The model uses a host's number as its port. */
  async probe({ port: to }: ScanTarget, { flow, bytes = PROBE_BYTES, askRounds = 0 }: ScanProbe) {
    const { network, host } = this;
    if (host.sidecar !== "running") return undefined;
    const peer = network.host(to);
    host.sent.scanBytes += bytes;
    this.probesThisSecond += 1;
    const sourcePort = (flow as SimulatedFlow | undefined)?.sourcePort ?? this.regularPortTo(to);
    const packet = { from: host.number, to, sourcePort, isNewFlow: flow !== undefined, bytes };
    const rttMs = network.roundTrip({ protocol: "probe", ...packet });
    const hasReply = rttMs !== undefined && rttMs < TIMEOUT_MS && peer.sidecar === "running";
    // A fast reply needs no timer, and most of the simulation's time would go into such timers.
    if (!hasReply || rttMs > 20) await network.time.sleep(hasReply ? rttMs : TIMEOUT_MS);
    if (hasReply && askRounds > 0) peer.scans.scanner.onScanRequest(host.name, askRounds);
    return hasReply;
  }

  async handshake({ port: to }: { port: number }) {
    const { network, host } = this;
    if (host.sidecar !== "running") return "unknown" as const;
    const packet = { from: host.number, to, sourcePort: this.#randomPort(), isNewFlow: true, bytes: 60 };
    host.sent.scanBytes += 4 * packet.bytes;
    // The kernel sends the SYN twice within the timeout.
    for (const waitMs of [1_000, 500]) {
      if (network.roundTrip({ protocol: "tcp", ...packet }) !== undefined) return "connected" as const;
      await network.time.sleep(waitMs);
    }
    return "blocked" as const;
  }

  async replaceRegularPort({ port: to }: ScanTarget): Promise<void> {
    this.#replacedPorts.set(to, this.#randomPort());
  }

  #randomPort(): number {
    return 32_768 + Math.floor(this.network.random() * 28_000);
  }
}

export function rethrow(error?: unknown): void {
  if (error !== undefined) throw error;
}
