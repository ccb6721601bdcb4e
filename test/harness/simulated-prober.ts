/** Models the prober's worker for one run of a simulated sidecar: the regular probes, the reflector and the reports. */
import { ExchangeLog, type ExchangeRecord, PROBES_PER_CHUNK } from "../../src/beacon/quality/exchange.js";
import type { LinkSummary, ProbeSample } from "../../src/beacon/quality/statistics.js";
import { ProbeWindow } from "../../src/beacon/quality/window.js";
import { omitUndefined } from "../../src/base/omit-undefined.js";
import { ReachHistory } from "../../src/sidecar/probe/thread/reach-history.js";
import type { ProbePeers } from "../../src/sidecar/probe/thread/probe-engine.js";
import type { OutgoingLink, ProbeReport } from "../../src/sidecar/probe/thread/probe-report.js";
import type { ProbeEndpoint } from "../../src/sidecar/probe/probe-settings.js";
import type { SimulatedHost, SimulatedNetwork } from "./simulated-network.js";
import { PROBE_BYTES, SimulatedScans } from "./simulated-scans.js";

const WARM_UP_PROBES = 17;
const LINK_WINDOW_MS = 300_000;
/** The five-minute summary is reused until it lacks this share of its probes, because computing it is slow. */
const MAX_UNSUMMARIZED_SHARE = 0.2;
const RECEIVING_WINDOW_MS = 10_000;

/** Both ends share one session, because the model loses a packet only on its way to the reflector. */
interface Session {
  sequence: number;
  warmUpProbesLeft: number;
  log: ExchangeLog;
  exchanges?: ExchangeRecord | undefined;
}

interface Link {
  peer: SimulatedHost;
  session: Session;
  linkWindow: ProbeWindow;
  linkSummary?: LinkSummary | undefined;
  /** This probe is counted as lost in the next round. */
  lost?: ProbeSample | undefined;
  /** These probes are queued at a frozen peer, which replies late when it resumes. */
  waiting: ProbeSample[];
}

export class SimulatedProber {
  readonly reach = new ReachHistory();
  readonly scans: SimulatedScans;
  report: ProbeReport | undefined;
  readonly #links = new Map<string, Link>();
  readonly #incoming = new Map<string, { session: Session; answered: number; atMs: number }>();
  #senders = new Set<string>();
  #unknownSenderProbes = 0;
  #isCutOff = false;
  #hostDelaysUs: number[] = [];

  /** `isLinked` tells links from peers that are probed only for their reputation, which the model leaves out. */
  constructor(
    private readonly network: SimulatedNetwork,
    private readonly host: SimulatedHost,
    private readonly isLinked: (peer: string) => boolean,
  ) {
    this.scans = new SimulatedScans(network, host);
  }

  /** The model uses a host's name as its address and key, and its number as its port. */
  async start(): Promise<ProbeEndpoint[]> {
    return [{ address: this.host.name, port: this.host.number }];
  }

  async stop(): Promise<void> {
    this.scans.scanner.setTargets([]);
  }

  setPeers({ targets, senders, scans = [], callers }: ProbePeers): void {
    const ids = new Set(targets.map(({ id }) => id).filter(this.isLinked));
    this.reach.retainTargets(ids);
    for (const id of this.#links.keys()) if (!ids.has(id)) this.#links.delete(id);
    for (const { id, port } of targets) {
      if (!ids.has(id) || this.#links.has(id)) continue;
      const linkWindow = newLinkWindow();
      this.#links.set(id, { peer: this.network.host(port), session: this.#newSession(), waiting: [], linkWindow });
    }
    this.#senders = new Set(senders.map(({ id }) => id));
    this.scans.scanner.setTargets(scans, callers);
  }

  /** Sends one regular probe on each link. */
  probeAll(): void {
    for (const link of this.#links.values()) this.#probe(link);
  }

  /** Replaces `report`, as the worker does every five seconds. */
  makeReport(): void {
    const atMs = this.network.time.nowMs();
    const scans = this.scans.scanner.results();
    for (const [id, link] of this.#links) if (this.reach.of(id).silentSinceMs) link.linkSummary = undefined;
    const outgoing = [...this.#links].map(
      ([id, link]) => new LinkMeasurements(id, link, scans.get(id), atMs, !this.network.hasExactWindows),
    );
    const seenWithin = (ms: number) => [...this.#incoming].filter(([, seen]) => atMs - seen.atMs < ms);
    const dropped = { "unknown-peer": this.#unknownSenderProbes };
    this.report = {
      atMs,
      outgoing,
      incoming: seenWithin(LINK_WINDOW_MS).map(([id, { session, answered }]) =>
        omitUndefined({ id, answered, reordered: 0, exchanges: session.exchanges }),
      ),
      receiving: seenWithin(RECEIVING_WINDOW_MS).map(([id]) => id),
      reflector: { dropped },
      hostDelaysUs: this.#hostDelaysUs.splice(0),
    } as unknown as ProbeReport;
    this.#restartLinksAfterOutage();
    this.scans.scanner.tick();
  }

  #restartLinksAfterOutage(): void {
    const wasCutOff = this.#isCutOff;
    this.#isCutOff = this.#links.size > 1 && [...this.#links.keys()].every((id) => this.reach.of(id).silentSinceMs);
    if (!wasCutOff || this.#isCutOff) return;
    for (const link of this.#links.values()) {
      link.session = this.#newSession();
      link.linkWindow = newLinkWindow();
      link.linkSummary = link.lost = undefined;
    }
  }

  #newSession(): Session {
    const log = new ExchangeLog(1 + Math.floor(this.network.random() * 65_535));
    log.startAtZero();
    return { sequence: 0, warmUpProbesLeft: WARM_UP_PROBES, log };
  }

  #probe(link: Link): void {
    const { network, host } = this;
    const { peer, session } = link;
    if (link.lost !== undefined) this.#count(link, link.lost);
    link.lost = undefined;
    host.sent.steadyBytes += PROBE_BYTES;
    const rttMs = network.roundTrip({
      protocol: "probe",
      from: host.number,
      to: peer.number,
      sourcePort: this.scans.regularPortTo(peer.number),
      isNewFlow: false,
      bytes: PROBE_BYTES,
    });
    const isArriving = rttMs !== undefined && peer.sidecar === "running";
    const reflectorSequence = isArriving ? peer.prober.#reflect(host.name, session) : undefined;
    const [sequence, sentAtMs] = [session.sequence, network.time.nowMs()];
    if (rttMs !== undefined && reflectorSequence !== undefined) {
      if (link.waiting.length > 0) for (const late of link.waiting.splice(0)) this.#count(link, late);
      session.warmUpProbesLeft = 0;
      session.log.add(sequence, 0n, 0n);
      const waitsMs = [host, peer].map((end) => (end.hasTimestamps ? 0 : end.packetWaitMs()));
      const rttUs = waitsMs.reduce((sum, ms) => sum + ms, rttMs) * 1_000;
      const sample = { outcome: "received", rttUs, sequence, sentAtMs, reflectorSequence, reordered: false } as const;
      this.#count(link, host.hasTimestamps && peer.hasTimestamps ? { isExact: true, ...sample } : sample);
    } else {
      if (session.warmUpProbesLeft-- > 0) return;
      link.lost = { outcome: "lost", sequence, sentAtMs };
      if (peer.sidecar === "frozen" && rttMs !== undefined)
        link.waiting.push({ outcome: "late", sequence, sentAtMs, reflectorSequence: 0, reordered: false });
    }
    if (++session.sequence % PROBES_PER_CHUNK !== 0) return;
    session.log.closeBelow(session.sequence);
    session.exchanges = session.log.record();
  }

  /** Returns the sequence number of the reply, or undefined if this sidecar does not know the sender yet. */
  #reflect(sender: string, session: Session): number | undefined {
    if (!this.#senders.has(sender)) {
      this.#unknownSenderProbes += 1;
      return undefined;
    }
    let seen = this.#incoming.get(sender);
    if (seen?.session !== session) this.#incoming.set(sender, (seen = { session, answered: 0, atMs: 0 }));
    seen.atMs = this.network.time.nowMs();
    if (this.host.hasTimestamps) this.#hostDelaysUs.push(1_000 * this.host.packetWaitMs());
    return seen.answered++;
  }

  #count({ peer: { name: id }, linkWindow }: Link, sample: ProbeSample): void {
    linkWindow.add(sample);
    this.reach.add([{ id, sample }]);
    this.scans.scanner.onSample(id, sample);
  }
}

/** Summarizes a link's probes only on request, because most reports are never signed. */
class LinkMeasurements {
  readonly exchanges: ExchangeRecord | undefined;

  constructor(
    readonly id: string,
    private readonly source: Link,
    readonly scan: OutgoingLink["scan"],
    private readonly atMs: number,
    private readonly mayReuse: boolean,
  ) {
    this.exchanges = source.session.exchanges;
  }

  /** Only reputation uses the summary of the last 30 s, and the model leaves reputation out. */
  get summary(): LinkSummary {
    return this.link;
  }

  get link(): LinkSummary {
    const { source, atMs } = this;
    const last = source.linkSummary;
    if (this.mayReuse && last?.rtt !== undefined && atMs - last.endMs <= 1_000 * last.sent * MAX_UNSUMMARIZED_SHARE)
      return { ...last, startMs: atMs - LINK_WINDOW_MS, endMs: atMs };
    return (source.linkSummary = source.linkWindow.summary(atMs));
  }
}

function newLinkWindow(): ProbeWindow {
  return new ProbeWindow({ windowMs: LINK_WINDOW_MS, reflector: "stateful" });
}
