/** Lets a sidecar test the listed hosts, if the placement leader has made it a measurer. README.md has the reasons. */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { FAST_HANDSHAKES, type HandshakeReport } from "../../../beacon/records/codecs/handshake-codec.js";
import { childController } from "../../../runtime/child-signal.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import type { TcpResult } from "../../../sidecar/self/tcp-test.js";
import { readTargetHosts, type TargetHost } from "../../../sidecar/view/target-hosts.js";
import type { PeerRecords } from "../../../sidecar/watch/peer-records.js";
import { type Handshake, HandshakeWindow } from "./handshake-window.js";

/** The interval of the list's reads, which add up to at most 20 a second in the cluster. */
const READ_INTERVAL_MS = { min: 10_000, perSidecar: 50 };
const TEST_INTERVAL_MS = { usual: 4_000, perHost: 500, hidden: 60_000 };
/** Just under the second after which the kernel repeats a SYN. */
const RETRANSMITTED_AFTER_MS = 950;
const STALL_TIMER = { ms: 500, maxLateMs: 250 };

export interface HandshakerDeps {
  consul: Pick<ConsulApi, "kvGet">;
  clock: Clock;
  random: () => number;
  self: Pick<Self, "nodeRef">;
  peerRecords: Pick<PeerRecords, "nodes" | "hasLeft" | "gossipEndpointOf">;
  /** Never rejects. */
  test: (
    endpoint: { address: string; port: number },
    signal: AbortSignal,
  ) => Promise<{ result: TcpResult; connectMs?: number }>;
}

interface Watch {
  host: TargetHost;
  window: HandshakeWindow;
  running: AbortController;
}

export class Handshaker {
  readonly #watches = new Map<string, Watch>();

  constructor(private readonly deps: HandshakerDeps) {}

  get readIntervalMs(): number {
    return Math.max(READ_INTERVAL_MS.min, (this.deps.peerRecords.nodes?.size ?? 0) * READ_INTERVAL_MS.perSidecar);
  }

  reports(): HandshakeReport[] {
    return [...this.#watches.values()].flatMap(({ host: { node, nodeId, service }, window }) => {
      const report = window.report();
      return report === undefined ? [] : { node, nodeId, service, ...report };
    });
  }

  /** Reads the list, and tests its hosts until the signal aborts or a later list lacks them. Rejects with ConsulError. */
  async followList(signal: AbortSignal): Promise<void> {
    const { consul, clock, self } = this.deps;
    if (self.nodeRef === undefined) return;
    const { node: ownName, datacenter } = self.nodeRef;
    const list = await readTargetHosts(consul, datacenter, clock.nowMs(), { consistency: "stale", signal });
    const assigned = list?.measurers.includes(ownName) ? list.hosts : [];
    const hosts = assigned.filter(({ node, isPaused }) => node !== ownName && !isPaused && this.#endpointOf(node));
    for (const [node, { host, running }] of this.#watches) {
      if (hosts.some((one) => one.node === node && one.nodeId === host.nodeId)) continue;
      running.abort();
      this.#watches.delete(node);
    }
    for (const host of hosts) {
      const known = this.#watches.get(host.node);
      if (known === undefined) this.#start(host, new HandshakeWindow(host.reachedBy.includes(ownName)), signal);
      else known.host = host;
    }
  }

  #start(host: TargetHost, window: HandshakeWindow, signal: AbortSignal): void {
    const watch = { host, window, running: childController(signal) };
    this.#watches.set(host.node, watch);
    void this.#run(watch);
  }

  /** Never rejects. */
  async #run(watch: Watch): Promise<void> {
    const { clock, random } = this.deps;
    const { signal } = watch.running;
    // Handshakes that began together, or with the sidecar's other loops, would delay each other.
    await clock.sleep(random() * this.#intervalMs(watch), signal);
    while (!signal.aborted) {
      const startMs = clock.monoMs();
      const handshake = await this.#shakeHands(watch.host.node, signal);
      if (handshake !== undefined) watch.window.add(handshake);
      await clock.sleep(Math.max(0, startMs + this.#intervalMs(watch) - clock.monoMs()), signal);
    }
  }

  #intervalMs(watch: Watch): number {
    if (watch.window.isHidden) return TEST_INTERVAL_MS.hidden;
    const nowMs = this.deps.clock.nowMs();
    const undecided = [...this.#watches.values()].filter(({ window }) => window.isUndecided(nowMs));
    if (undecided.slice(0, FAST_HANDSHAKES.hosts).includes(watch)) return FAST_HANDSHAKES.intervalMs;
    return Math.max(TEST_INTERVAL_MS.usual, this.#watches.size * TEST_INTERVAL_MS.perHost);
  }

  /** Resolves with undefined if the attempt says nothing about the path. */
  async #shakeHands(node: string, signal: AbortSignal): Promise<Handshake | undefined> {
    const { clock, test } = this.deps;
    const endpoint = this.#endpointOf(node);
    if (endpoint === undefined) return undefined;
    const atMs = clock.nowMs();
    const [{ result, connectMs }, hasStalled] = await Promise.all([test(endpoint, signal), this.#stallsSoon(signal)]);
    // Only the connect counts. The kernel completes it even if the agent is too busy to close the connection.
    if (connectMs !== undefined && connectMs <= RETRANSMITTED_AFTER_MS)
      return { atMs, outcome: "answered", rttUs: connectMs * 1_000 };
    if (result === "refused") return { atMs, outcome: "refused" };
    // A pause of this process looks like a retransmission.
    if (hasStalled) return undefined;
    if (connectMs !== undefined) return { atMs, outcome: "late" };
    return result === "unknown" ? undefined : { atMs, outcome: "unanswered" };
  }

  async #stallsSoon(signal: AbortSignal): Promise<boolean> {
    const { clock } = this.deps;
    const dueMs = clock.monoMs() + STALL_TIMER.ms;
    await clock.sleep(STALL_TIMER.ms, signal);
    return clock.monoMs() - dueMs > STALL_TIMER.maxLateMs;
  }

  #endpointOf(node: string) {
    const { peerRecords } = this.deps;
    return peerRecords.hasLeft(node) ? undefined : peerRecords.gossipEndpointOf(node);
  }
}
