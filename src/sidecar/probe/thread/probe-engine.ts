/**
 * Combines the STAMP sender, the reflector, the scanner, their sockets and the sliding windows in one thread. The
 * sidecar runs it in a worker, while `hypercore probe` and tests run it directly. It emits samples as they arrive, and
 * reports every `reportMs`.
 */
import { isPeerUnresponsive } from "../../../beacon/quality/node-summary.js";
import type { LinkSummary } from "../../../beacon/quality/statistics.js";
import { ProbeWindow } from "../../../beacon/quality/window.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { childController } from "../../../runtime/child-signal.js";
import { systemClock, msUntilTick } from "../../../runtime/clock.js";
import { type ScanFigures, scanNow } from "../scan/on-demand-scan.js";
import { MIN_PEER_STALL_NS } from "../scan/peer-stalls.js";
import type { ScanTarget } from "../scan/scan-network.js";
import { Scanner } from "../scan/scanner.js";
import { StampNetwork } from "../scan/stamp-network.js";
import {
  type AddressFamily,
  familyOf,
  type OnRefusal,
  UdpSocket,
  type UdpSocketOptions,
  openSourceSocket,
} from "../stamp/udp-socket.js";
import { systemTimers, SystemProbeClock } from "../stamp/probe-clock.js";
import type { KnownSender, ProbeEndpoint, ProbeSettings, ProbeTarget } from "../probe-settings.js";
import type { ProbeReport, TargetSample } from "./probe-report.js";
import { RefusedSends } from "./refused-sends.js";
import { loadLibc } from "../stamp/libc.js";
import { type Answer, Reflector } from "../stamp/reflector.js";
import { SessionSender } from "../stamp/session-sender.js";

const FIRST_REPORT_DELAY_MS = 1_000;
/**
 * The worker reports this long before the main thread's periodic tick, which signs the results. Both threads share one
 * monotonic clock.
 */
const REPORT_LEAD_MS = 20;
/** A link's window is minutes long and costly to summarize, so its summary is reused for this many reports. */
const REPORTS_PER_LINK_SUMMARY = 3;

export interface ProbePeers {
  targets: ProbeTarget[];
  senders: KnownSender[];
  /** The subset of the targets whose links are scanned. */
  scans?: ScanTarget[];
  /**
   * The peers that probe this node and accept scans, but are not scanned from here. After a new fault, they are asked
   * to scan their link to this node.
   */
  callers?: ScanTarget[];
}

export interface ProbeEngineEvents {
  onSample(sample: TargetSample): void;
  onReport(report: ProbeReport): void;
}

export class ProbeEngine {
  /** The error from the last `setPeers`, if it could not open the socket of an address family. */
  openError: Error | undefined;
  private readonly clock = new SystemProbeClock();
  private readonly libc = loadLibc();
  private readonly sender: SessionSender;
  private readonly reflector: Reflector;
  private readonly scanNetwork: StampNetwork;
  private readonly scanner: Scanner;
  private readonly stopping = childController(undefined);
  private readonly refusedSends = new RefusedSends();
  private readonly onRefusal: OnRefusal = (code, { address }) => this.refusedSends.add(code, address, Date.now());
  private scanError: string | undefined;
  /** The IDs of the targets whose address family has no socket. */
  private skippedTargetIds: string[] = [];
  /** The peers that were found to limit the rate of probes since the last report. */
  private readonly rateLimitingPeerIds: string[] = [];
  private readonly windows = new Map<
    string,
    { target: ProbeTarget; window: ProbeWindow; link: ProbeWindow; linkSummary?: LinkSummary }
  >();
  private readonly sourceSockets = new Map<AddressFamily, UdpSocket>();
  /** The sockets of the targets that have left the source port of their address family, by target ID. */
  private readonly replacementSockets = new Map<string, UdpSocket>();
  private readonly listeners: UdpSocket[] = [];
  private cancelReportTimer: (() => void) | undefined;
  private running = false;
  /** Whether all peers were unresponsive at the last report. */
  private isCutOff = false;

  constructor(
    private readonly settings: ProbeSettings,
    private readonly events: ProbeEngineEvents,
  ) {
    const { signal } = this.stopping;
    const clock = systemClock;
    this.scanNetwork = new StampNetwork({
      settings,
      clock,
      regularSocket: (target) => this.regularSocket(target),
      replaceRegularPort: (target) => this.replaceRegularPort(target),
      onRefusal: this.onRefusal,
    });
    this.scanner = new Scanner({
      network: this.scanNetwork,
      clock,
      signal,
      random: Math.random,
      intervalMs: settings.intervalMs,
      onResult: (error) => (this.scanError = error?.message),
      onRateLimit: (id) => this.rateLimitingPeerIds.push(id),
    });
    // The microtask lets the reply leave before the requested scan begins.
    this.reflector = new Reflector(settings.reflector, this.clock, (id, rounds) =>
      queueMicrotask(() => this.scanner.onScanRequest(id, rounds)),
    );
    this.sender = new SessionSender(settings, {
      clock: this.clock,
      timers: systemTimers,
      random: Math.random,
      send: (packet, to) => this.regularSocket(to)?.send(packet, to, this.onRefusal),
      onResidence: ({ id }, sentAtMs, residenceNs) => {
        if (residenceNs >= MIN_PEER_STALL_NS) this.scanner.onPeerStall(id, sentAtMs);
      },
      onSample: (target, sample) => {
        const windows = this.windows.get(target.id);
        windows?.window.add(sample);
        windows?.link.add(sample);
        this.scanner.onSample(target.id, sample);
        this.events.onSample({ id: target.id, sample });
      },
    });
  }

  /** Binds the sockets and starts probing. If an address cannot be bound, it closes everything and rejects. */
  async start(peers: ProbePeers): Promise<ProbeEndpoint[]> {
    for (const endpoint of this.settings.listen) await this.listen(endpoint);
    this.running = true;
    await this.setPeers(peers);
    this.sender.start();
    this.scheduleReport(performance.now());
    return this.listeners.map((socket) => socket.endpoint);
  }

  async stop(): Promise<void> {
    this.running = false;
    this.cancelReportTimer?.();
    this.sender.stop();
    this.scanner.setTargets([]);
    this.stopping.abort();
    this.scanNetwork.close();
    const sockets = [...this.listeners.splice(0), ...this.sourceSockets.values(), ...this.replacementSockets.values()];
    this.sourceSockets.clear();
    this.replacementSockets.clear();
    await Promise.all(sockets.map((socket) => socket.close()));
  }

  /** Replaces the peers. A target whose address family this host lacks is skipped, and listed in the reports. */
  async setPeers({ targets, senders, scans = [], callers }: ProbePeers): Promise<void> {
    this.reflector.setSenders(senders);
    this.refusedSends.setPeers(senders);
    await this.openSources(targets);
    const isSkipped = ({ address }: ProbeEndpoint): boolean => {
      const family = familyOf(address);
      return family !== undefined && !this.sourceSockets.has(family);
    };
    const usable = targets.filter((target) => !isSkipped(target));
    this.skippedTargetIds = targets.filter(isSkipped).map(({ id }) => id);
    this.updateWindows(usable);
    this.sender.setTargets(usable);
    this.scanner.setTargets(
      scans.filter((target) => !isSkipped(target)),
      callers,
    );
  }

  /** Scans a peer at once, even if it is not a target. Rejects with the system's error if a socket cannot be opened. */
  async scan(target: ScanTarget, signal: AbortSignal): Promise<ScanFigures> {
    await this.openSource(familyOf(target.address) ?? "ipv4");
    const release = this.scanner.reserve(target.id);
    return scanNow(target, { network: this.scanNetwork, clock: systemClock, signal }).finally(release);
  }

  pause(forMs: number): void {
    this.sender.pause(forMs);
    this.scanNetwork.pause(forMs);
  }

  report(): ProbeReport {
    const atMs = Date.now();
    const sessions = new Map(this.sender.sessions().map((session) => [session.target.id, session]));
    const scans = this.scanner.results();
    const outgoing = [...this.windows].map(([id, windows]) => {
      const exchanges = sessions.get(id)?.exchanges.record();
      const summary = windows.window.summary(atMs);
      // An outage that is held back is published only once, and readers need its true length (causes/closed-group.ts).
      if (
        isPeerUnresponsive(summary) ||
        windows.linkSummary?.rtt === undefined ||
        atMs - windows.linkSummary.endMs > (REPORTS_PER_LINK_SUMMARY - 0.5) * this.settings.reportMs
      )
        windows.linkSummary = windows.link.summary(atMs);
      return {
        id,
        summary,
        link: windows.linkSummary,
        ...omitUndefined({ exchanges, scan: scans.get(id) }),
      };
    });
    const { sender, reflector } = this;
    const callers = [...reflector.unknownSenders];
    reflector.unknownSenders.clear();
    return {
      atMs,
      outgoing,
      incoming: reflector.incoming(),
      sender: sender.counters,
      reflector: reflector.counters,
      hostDelaysUs: reflector.hostDelaysUs.splice(0),
      callers,
      receiving: reflector.receiving(),
      scans: omitUndefined({ error: this.scanError, ...this.scanNetwork.sent }),
      refusedSends: this.refusedSends.recent(atMs),
      rateLimitingPeerIds: this.rateLimitingPeerIds.splice(0),
      ...(this.openError && { skipped: { ids: this.skippedTargetIds, error: this.openError.message } }),
    };
  }

  private async listen({ address, port }: ProbeEndpoint): Promise<void> {
    const socket: UdpSocket = await UdpSocket.open({
      address,
      port,
      libc: this.libc,
      onMessage: (bytes, from, readNs, arrival) => {
        const result = this.reflector.reflect(bytes, from, readNs, arrival);
        if (!result.ok) return;
        if (result.delayMs === undefined) sendAnswer(socket, result, from, this.onRefusal);
        else setTimeout(() => sendAnswer(socket, result, from, this.onRefusal), result.delayMs).unref();
      },
    }).catch(async (error: unknown) => {
      await this.stop();
      throw error;
    });
    this.listeners.push(socket);
  }

  /** Opens one sending socket for each address family that has a target. */
  private async openSources(targets: readonly ProbeTarget[]): Promise<void> {
    this.openError = undefined;
    for (const family of new Set(targets.map((target) => familyOf(target.address)))) {
      if (family !== undefined) await this.openSource(family).catch((error: Error) => (this.openError = error));
    }
  }

  private async openSource(family: AddressFamily): Promise<void> {
    if (this.sourceSockets.has(family)) return;
    const socket = await this.openRegularSocket(family);
    // An on-demand scan and a change of peers can open a socket at the same time. The second socket is closed.
    if (this.sourceSockets.has(family) || !this.running) await socket.close();
    else this.sourceSockets.set(family, socket);
  }

  private openRegularSocket(family: AddressFamily): Promise<UdpSocket> {
    const onMessage: UdpSocketOptions["onMessage"] = (bytes, from, readNs, arrival) => {
      if (!this.scanNetwork.receive(bytes)) this.sender.receive(bytes, from, readNs, arrival);
    };
    return openSourceSocket(this.settings, family, onMessage, this.libc);
  }

  private regularSocket({ id, address }: Pick<ProbeTarget, "id" | "address">): UdpSocket | undefined {
    return this.replacementSockets.get(id) ?? this.sourceSockets.get(address.includes(":") ? "ipv6" : "ipv4");
  }

  /**
   * Gives one target a source port of its own. The other targets keep their flows, which still work. The link starts
   * with empty windows, because the loss on the old flow says nothing about it.
   */
  private async replaceRegularPort({ id, address }: ScanTarget): Promise<void> {
    const socket = await this.openRegularSocket(familyOf(address) ?? "ipv4");
    const target = this.windows.get(id)?.target;
    if (!this.running || target?.address !== address) return socket.close();
    const before = this.replacementSockets.get(id);
    this.replacementSockets.set(id, socket);
    this.windows.set(id, { target, ...this.newWindows(target) });
    this.sender.restartSession(id);
    await before?.close();
  }

  private newWindows(target: ProbeTarget): { window: ProbeWindow; link: ProbeWindow } {
    const { windowMs, linkWindowMs } = this.settings;
    return { window: createProbeWindow(target, windowMs), link: createProbeWindow(target, linkWindowMs) };
  }

  /**
   * Keeps the windows of unchanged targets. A target with a new address or port is a new link, and starts with empty
   * windows.
   */
  private updateWindows(targets: readonly ProbeTarget[]): void {
    const before = new Map(this.windows);
    this.windows.clear();
    for (const target of targets) {
      const known = before.get(target.id);
      const isSame = known?.target.address === target.address && known.target.port === target.port;
      this.windows.set(target.id, { ...(isSame ? known : this.newWindows(target)), target });
    }
    for (const [id, socket] of this.replacementSockets) {
      if (this.windows.get(id)?.target.address === before.get(id)?.target.address) continue;
      this.replacementSockets.delete(id);
      void socket.close();
    }
  }

  /**
   * Clears each link's five-minute window once this node is no longer cut off, because the loss during its own outage
   * says nothing about the peers. The 30-second window is kept, because it describes this node.
   */
  private restartLinksAfterOutage({ outgoing }: ProbeReport): void {
    const wasCutOff = this.isCutOff;
    this.isCutOff = outgoing.length > 1 && outgoing.every(({ summary }) => isPeerUnresponsive(summary));
    if (!wasCutOff || this.isCutOff) return;
    for (const known of this.windows.values()) {
      known.link = createProbeWindow(known.target, this.settings.linkWindowMs);
      delete known.linkSummary;
    }
    this.sender.setTargets([]);
    this.sender.setTargets([...this.windows.values()].map(({ target }) => target));
  }

  private scheduleReport(startedMs: number): void {
    const nowMs = performance.now();
    const soonMs = FIRST_REPORT_DELAY_MS + (nowMs - startedMs) / 4;
    const tickMs = msUntilTick(nowMs + REPORT_LEAD_MS, this.settings.reportMs);
    this.cancelReportTimer = systemTimers.after(Math.min(tickMs, soonMs), () => {
      this.clock.reanchor();
      const report = this.report();
      this.events.onReport(report);
      this.restartLinksAfterOutage(report);
      this.scanner.tick();
      if (this.running) this.scheduleReport(startedMs);
    });
  }
}

function sendAnswer(socket: UdpSocket, { reply, onSent }: Answer, to: ProbeEndpoint, onRefusal: OnRefusal): void {
  const departure = socket.send(reply, to, onRefusal);
  const followUp = onSent?.(departure);
  if (followUp !== undefined) socket.send(followUp, to);
}

function createProbeWindow({ reflector }: ProbeTarget, windowMs: number): ProbeWindow {
  return new ProbeWindow({ windowMs, reflector });
}
