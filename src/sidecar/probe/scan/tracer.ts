/**
 * Decides which dead link this node traces, and keeps the traces that it signs. A fault is traced once, and at most one
 * link in ten minutes. The targets come from the signed records of members, and the ports from the link's scan.
 */
import type { FlowPorts } from "../../../beacon/diagnosis/detect/loss.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { type FlowTrace, MAX_TRACES, type PathTrace } from "../../../beacon/records/codecs/link-codec.js";
import type { PeerFault } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import { isLoopback } from "../../../runtime/loopback.js";
import type { ProbeEndpoint } from "../probe-settings.js";

export interface TracedLink extends ProbeEndpoint {
  peer: string;
  ports: FlowPorts;
}

export interface TracerDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Returns undefined if the link to the named peer is not scanned. */
  linkTo: (peer: string) => TracedLink | undefined;
  traceroute: (to: ProbeEndpoint, sourcePort: number, signal: AbortSignal) => Promise<FlowTrace | undefined>;
  /** Returns the bridge of this host to which the address is routed. */
  bridgeTo: (address: string) => Promise<string | undefined>;
  onTraced: (trace: PathTrace) => void;
}

const TRACE_INTERVAL_MS = 600_000;
/** A shorter outage would be over before its trace, and would use up the ten minutes. */
const MIN_FAULT_AGE_MS = 20_000;
const MIN_FAILING_PORTS = 3;
/** A port can still be in use, and a flow can fail only on its way back, which this end cannot trace. */
const MAX_PORTS_TRIED = 4;

export class Tracer {
  /** The trace of each link that is still dead, by peer. */
  readonly #traces = new Map<string, PathTrace>();
  #last: { peer: string; monoMs: number; trace: Promise<PathTrace> } | undefined;
  #faults: readonly PeerFault[] = [];

  constructor(private readonly deps: TracerDeps) {}

  /** Returns the traces to sign. The trace of a link without replies says nothing without a hop or a bridge. */
  get traces(): PathTrace[] {
    const hasDeadPaths = (peer: string): boolean =>
      this.#faults.some((one) => one.peer === peer && one.fault.what === "dead-paths");
    return [...this.#traces.values()]
      .filter(({ peer, failing, bridge }) => hasDeadPaths(peer) || bridge || (failing?.hops.length ?? 0) > 0)
      .slice(-MAX_TRACES);
  }

  /** Takes the faults of this node's links. */
  onJudged(faults: readonly PeerFault[]): void {
    this.#faults = faults.filter(
      ({ fault: { what, untilMs } }) => untilMs === undefined && (what === "no-answer" || what === "dead-paths"),
    );
    for (const peer of this.#traces.keys())
      if (this.#faults.every((one) => one.peer !== peer)) this.#traces.delete(peer);
  }

  /** Traces a dead link if one is due. Both ends prefer the first name, so that they tend to trace the same link. */
  async traceNext(signal: AbortSignal): Promise<void> {
    const { clock, linkTo, bridgeTo } = this.deps;
    for (const { peer, fault } of this.#faults.toSorted((a, b) => a.peer.localeCompare(b.peer))) {
      const link =
        this.#traces.has(peer) || clock.nowMs() - fault.sinceMs < MIN_FAULT_AGE_MS ? undefined : linkTo(peer);
      if (link === undefined) continue;
      const ports = link.ports.filter(({ atMs }) => atMs >= fault.sinceMs);
      if (ports.filter(({ passes }) => !passes).length < MIN_FAILING_PORTS) continue;
      const bridge = fault.what === "no-answer" && (await bridgeTo(link.address));
      if (bridge) return void this.#traces.set(peer, { bridge, ...this.#untraced({ ...link, ports }) });
      const trace = await this.#traceIfAllowed({ ...link, ports }, signal);
      if (trace !== undefined && trace.atMs >= fault.sinceMs) return void this.#traces.set(peer, trace);
    }
  }

  /** Traces a link for `probe --scan`. Within the ten minutes, it returns the link's last trace, or only its ports. */
  async traceOnDemand(link: TracedLink, signal: AbortSignal): Promise<PathTrace> {
    return (await this.#traceIfAllowed(link, signal)) ?? this.#traces.get(link.peer) ?? this.#untraced(link);
  }

  #traceIfAllowed(link: TracedLink, signal: AbortSignal): Promise<PathTrace> | undefined {
    const monoMs = this.deps.clock.monoMs();
    if (this.#last === undefined || monoMs - this.#last.monoMs >= TRACE_INTERVAL_MS)
      this.#last = { peer: link.peer, monoMs, trace: this.#trace(link, signal) };
    return this.#last.peer === link.peer ? this.#last.trace : undefined;
  }

  #untraced({ peer, port, ports }: TracedLink): PathTrace {
    const failingPorts = ports.filter(({ passes }) => !passes).map((one) => one.port);
    return { peer, atMs: Math.round(this.deps.clock.nowMs()), port, failingPorts };
  }

  async #trace(link: TracedLink, signal: AbortSignal): Promise<PathTrace> {
    const untraced = this.#untraced(link);
    if (isLoopback(link.address)) return untraced;
    const firstTrace = async (passes: boolean, isTelling: (trace: FlowTrace) => boolean) => {
      let found: FlowTrace | undefined;
      for (const { port } of link.ports.filter((one) => one.passes === passes).slice(0, MAX_PORTS_TRIED)) {
        found = (await this.deps.traceroute(link, port, signal)) ?? found;
        if (found !== undefined && isTelling(found)) break;
      }
      return found;
    };
    const passing = await firstTrace(true, () => true);
    const failing = await firstTrace(false, ({ hops }) => hops.length < (passing?.hops.length || Infinity));
    // A node whose sidecar has stopped answers the trace itself, so no hop is at fault.
    if (failing?.hops.at(-1) === link.address && failing.isRejected !== true) return untraced;
    const trace = { ...untraced, ...omitUndefined({ failing, passing }) };
    if (failing !== undefined) this.deps.onTraced(trace);
    return trace;
  }
}
