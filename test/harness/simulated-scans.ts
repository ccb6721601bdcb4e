/** Runs the production scanner of one simulated host, and models the sockets that it uses. */
import { SCAN_FLOW_COUNT, type ScanNetwork, type ScanTarget } from "../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../src/sidecar/probe/scan/scanner.js";
import type { SimulatedHost, SimulatedNetwork } from "./simulated-network.js";

export const PROBE_BYTES = 140;
const TIMEOUT_MS = 1_000;

export class SimulatedScans implements ScanNetwork {
  readonly scanner: Scanner;
  /** The regular probes use this source port. */
  readonly steadyPort: number;
  probesThisSecond = 0;
  readonly #flows = { users: 0, ports: [] as number[] };

  constructor(
    private readonly network: SimulatedNetwork,
    private readonly host: SimulatedHost,
  ) {
    const { time: clock, random } = network;
    this.scanner = new Scanner({ network: this, clock, random, intervalMs: 1_000, onResult: rethrow });
    this.steadyPort = this.#randomPort();
  }

  /** Returns the scan target for a host. The model uses the host's number as its port. */
  targetOf({ name, number: port, stateFields: says, isFailed }: SimulatedHost): ScanTarget | undefined {
    const { scanMtu } = this.host.stateFields;
    if (says.scanMtu === undefined || scanMtu === undefined) return undefined;
    const at = { address: name, port };
    return { id: name, key: new Uint8Array(), mtu: Math.min(says.scanMtu, scanMtu), gossip: at, isFailed, ...at };
  }

  async withFlows<T>(_: ScanTarget, scan: () => Promise<T>): Promise<T> {
    if (this.#flows.users++ === 0)
      this.#flows.ports = Array.from({ length: SCAN_FLOW_COUNT }, () => this.#randomPort());
    return scan().finally(() => (this.#flows.users -= 1));
  }

  exchange(...[target, probes, askRounds = 0]: Parameters<ScanNetwork["exchange"]>) {
    const { network, host } = this;
    const peer = network.host(target.port);
    const times = probes.map(({ flow, bytes = PROBE_BYTES }) => {
      host.sent.scanBytes += bytes;
      this.probesThisSecond += 1;
      const sourcePort = this.#flows.ports[flow - 1] ?? this.steadyPort;
      const packet = { from: host.number, to: peer.number, sourcePort, isNewFlow: flow > 0, bytes };
      return peer.sidecar === "running" ? network.roundTrip({ protocol: "probe", ...packet }) : undefined;
    });
    const waits = times.map((ms) => ms ?? TIMEOUT_MS);
    const started = network.time.sleep(Math.min(...waits));
    if (askRounds > 0 && times.some((ms) => ms !== undefined))
      void started.then(() => peer.scans.scanner.onScanRequest(host.name, askRounds));
    return { started, replies: network.time.sleep(Math.max(...waits)).then(() => times.map((ms) => ms !== undefined)) };
  }

  async handshake({ port: to }: { port: number }) {
    const packet = { from: this.host.number, to, sourcePort: this.#randomPort(), isNewFlow: true, bytes: 60 };
    this.host.sent.scanBytes += 4 * packet.bytes;
    // The kernel sends the SYN twice within the timeout.
    const [ms] = [0, 1_000].flatMap((afterMs) => {
      const rttMs = this.network.roundTrip({ protocol: "tcp", ...packet });
      return rttMs === undefined ? [] : [afterMs + rttMs];
    });
    await this.network.time.sleep(ms ?? 1_500);
    return ms === undefined ? ("blocked" as const) : ("connected" as const);
  }

  #randomPort(): number {
    return 32_768 + Math.floor(this.network.random() * 28_000);
  }
}

function rethrow(error?: Error): void {
  if (error !== undefined) throw error;
}
