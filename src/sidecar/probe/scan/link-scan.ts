/**
 * Scans one link with a stream of single packets, and passes their fates to the link's estimator. Each `step` sends the
 * one packet that is most useful now, so the caller alone sets the pace (scanner.ts, on-demand-scan.ts).
 */
import type { FlowPorts } from "../../../beacon/diagnosis/detect/loss.js";
import { MAX_TRACED_PORTS } from "../../../beacon/records/codecs/link-codec.js";
import type { LinkFault, ScanCoverage } from "../../../beacon/records/record.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Clock } from "../../../runtime/clock.js";
import type { TcpResult } from "../../self/tcp-test.js";
import { LinkEstimator, type SmallProbe } from "./link-estimator.js";
import type { FlowHistory } from "./new-flows.js";
import type { Handshake, ScanFlow, ScanNetwork, ScanProbe, ScanTarget } from "./scan-network.js";

export interface LinkScanDeps {
  network: ScanNetwork;
  clock: Pick<Clock, "nowMs">;
  random?: () => number;
  /** Runs after each attempt to open a flow. It gets the error if, for example, no source port was free. */
  onResult?(error?: Error): void;
}

/** At the slow pace, any step can open a flow. At the others, only every STEPS_PER_FLOW-th step can. */
export type Pace = "slow" | "fast" | "on-demand";

interface OpenFlow {
  flow: ScanFlow;
  /** The number of probes under way. */
  pending: number;
  /** The counts of retries since the flow became the suspect. */
  retries: number;
  lostRetries: number;
  /** The outcomes so far: true if a probe got a reply, and false if one was lost. */
  fates: Set<boolean>;
  openedAtMs: number;
}

interface WorkingFlow {
  open: OpenFlow;
  probedAtMs: number;
}

/** A fast scan opens at most one flow in this many steps. A TCP handshake counts as a new flow. */
const STEPS_PER_FLOW = 5;
const RETRIES_PER_SUSPECT = 10;
/** The most flows that the coverage states. They find one dead path of eight in 99 of 100 cases. */
const MAX_STATED_PATHS = 32;
/** A thorough check sends this many large probes, which show a loss of 30 % of them in 19 of 20 cases. */
const THOROUGH_LARGE_PROBES = 8;
const MAX_REQUEST_PROBES = 5;
/** A port that is refused for this long counts as rejected by a firewall. Gossip reports a stopped agent sooner. */
const MAX_REFUSED_MS = 60_000;
/** `tcpPasses` outlasts this many lost handshakes in a row, because a dead path or a lossy link loses some too. */
const MAX_LOST_HANDSHAKES = 2;
const HANDSHAKE_BY_RESULT: Readonly<Record<TcpResult, Handshake>> = {
  connected: "connected",
  hung: "connected",
  refused: "refused",
  blocked: "blocked",
  rejected: "blocked",
  stalled: "blocked",
  unknown: "unknown",
};

export class LinkScan {
  readonly estimator = new LinkEstimator();
  /** The result of the last TCP handshake. */
  tcp: Handshake = "unknown";
  /** How the last handshake failed, unless it only got no reply. */
  tcpFailure: "rejected" | "stalled" | undefined;
  ports: FlowPorts = [];
  /** True if a handshake has succeeded since the peer fell silent. Its host is then up. */
  tcpPasses = false;
  /** The last time at which a flow had got replies both before and after a lost regular probe. */
  otherFlowWorkedAtMs: number | undefined;
  readonly #flows = new Set<OpenFlow>();
  #current: OpenFlow | undefined;
  /** The flow that has lost a probe, and is retried to see whether it takes a bad path. */
  #suspect: OpenFlow | undefined;
  /** While the regular flow is down, a flow that gets replies. Its probes show that the link is not silent. */
  #working: WorkingFlow | undefined;
  #stepsSinceFlow = STEPS_PER_FLOW;
  #isTcpDue = true;
  #isTcpPending = false;
  #lostHandshakesInRow = 0;
  #refusedSinceMs: number | undefined;
  /** The last handshake began at this time, if it succeeded. */
  #connectedAtMs = 0;
  #hasStarted = false;
  #isClosed = false;
  #request: { rounds: number; probesLeft: number } | undefined;
  /** The queue that gives the estimator the probes in the order of sending. A loss is known only after its timeout. */
  #counted: Promise<unknown> = Promise.resolve();

  constructor(
    public target: ScanTarget,
    private readonly deps: LinkScanDeps,
  ) {
    if (target.earlierLoss !== undefined) this.estimator.resume(target.earlierLoss);
  }

  /** Says what has been found to work. It is undefined until a new flow and a large probe have been tested. */
  get coverage(): ScanCoverage | undefined {
    const { passed, sizes } = this.estimator;
    if (passed.flows === 0 || sizes.passingBytes === undefined) return undefined;
    const paths = Math.min(MAX_STATED_PATHS, passed.flows);
    return omitUndefined({ paths, packetBytes: sizes.passingBytes, tcp: this.tcp === "connected" || undefined });
  }

  /** Returns the estimator's faults, with the way in which TCP fails. */
  get faults(): readonly LinkFault[] {
    const { estimator, tcpFailure } = this;
    if (tcpFailure === undefined && !estimator.has("new-flows")) return estimator.faults;
    return estimator.faults.map((fault) => {
      // If only a share of the flows fails, most handshakes pass too.
      if (tcpFailure === undefined)
        return fault.what === "new-flows" && fault.shareRatio === undefined && this.#connectedAtMs > fault.sinceMs
          ? { ...fault, newTcpPasses: true }
          : fault;
      if (tcpFailure === "stalled") return fault.what === "tcp" ? { ...fault, isStalled: true } : fault;
      return fault.what === "tcp" || fault.what === "new-flows" ? { ...fault, isRejected: true } : fault;
    });
  }

  /** True until the peer has got the request to scan back, or it is given up. */
  get isAsking(): boolean {
    return (this.#request?.probesLeft ?? 0) > 0;
  }

  /** Makes the next steps test TCP and large packets. */
  check(isThorough = false): void {
    this.#isTcpDue = this.#hasStarted = true;
    this.estimator.sizes.check(this.target.mtu, isThorough ? THOROUGH_LARGE_PROBES : 1);
  }

  /** Makes the next probes ask the peer to scan back, until one of them gets a reply. */
  ask(rounds: number): void {
    this.#request = { rounds, probesLeft: MAX_REQUEST_PROBES };
  }

  /** Sends at most one packet, and resolves when its fate is counted. It never rejects. */
  async step(pace: Pace): Promise<void> {
    const { estimator } = this;
    const random = this.deps.random ?? Math.random;
    if (!this.#hasStarted) this.check(pace === "on-demand");
    this.tcpPasses &&= estimator.isSilent;
    const isFast = pace === "fast";
    const mayOpen = (this.#stepsSinceFlow += 1) >= STEPS_PER_FLOW || pace === "slow";
    if (!estimator.isRegularFlowDown) this.#working = undefined;
    if (this.#working !== undefined && this.#working.probedAtMs < estimator.regularLostAtMs)
      return this.#probeWorkingFlow(this.#working);
    const isTcpWanted = (this.#isTcpDue || estimator.isTcpInDoubt) && !this.#isTcpPending;
    if (mayOpen && isTcpWanted && this.target.gossip !== undefined) return this.#handshake(this.target.gossip);
    // Until a flow has had a reply, a firewall counts each of its packets as a new flow.
    const isUnanswered = estimator.isSilent || estimator.areNewFlowsFailing || this.#current === undefined;
    if (mayOpen && (pace !== "slow" || isUnanswered)) return this.#openFlow(isFast);
    if (isUnanswered) return;
    // At the slow pace, a test of sizes would take all steps for minutes, and no retry could show a repaired path.
    const isStarving = pace === "slow" && estimator.sizes.isInDoubt && estimator.has("dead-paths", "lossy-paths");
    const yields = isStarving && random() < 0.75;
    const bytes = estimator.isRegularFlowDown || yields ? undefined : estimator.sizes.next(random());
    if (bytes !== undefined) return this.#probeSize(bytes);
    if (this.#suspect !== undefined && this.#isRetrying && random() < this.#retryShare)
      return this.#probe(this.#suspect, "retry", isFast);
    return mayOpen ? this.#openFlow(isFast) : this.#probe(this.#current as OpenFlow, "later", isFast);
  }

  close(): void {
    this.#isClosed = true;
    this.#closeUnusedFlows();
  }

  /** A suspect that seems to take a bad path is retried further, also during the fault, because it shows the repair. */
  get #isRetrying(): boolean {
    const { estimator } = this;
    if (this.#suspect === undefined) return false;
    const { retries, lostRetries } = this.#suspect;
    if (retries < RETRIES_PER_SUSPECT || estimator.has("dead-paths", "lossy-paths")) return true;
    return lostRetries > 0 && estimator.arePathsSuspect;
  }

  /** A pause needs the probes that are likeliest to be lost. If only new flows are, a flow with a reply has none. */
  get #retryShare(): number {
    const { guard, newFlows } = this.estimator;
    if (!guard.isPaused) return 0.5;
    return newFlows.slowPaceLosses > 0 && this.#suspect?.fates.has(true) === true ? 0 : 0.9;
  }

  async #handshake(to: NonNullable<ScanTarget["gossip"]>): Promise<void> {
    const atMs = this.deps.clock.nowMs();
    [this.#stepsSinceFlow, this.#isTcpDue, this.#isTcpPending] = [0, false, true];
    let tested = await this.deps.network.handshake(to);
    // A missing route gives the same error as a firewall, and the probes prove a route only to their own address.
    if (tested === "rejected" && to.address !== this.target.address) tested = "blocked";
    this.#isTcpPending = false;
    this.#refusedSinceMs = tested === "refused" && this.target.isGossiping ? (this.#refusedSinceMs ?? atMs) : undefined;
    const outcome = atMs - (this.#refusedSinceMs ?? atMs) >= MAX_REFUSED_MS ? "rejected" : tested;
    const result = HANDSHAKE_BY_RESULT[outcome];
    // A firewall limits its ICMP errors, so a handshake without a reply does not contradict the one before it.
    if (outcome !== "blocked" || this.tcpFailure === "stalled")
      this.tcpFailure = outcome === "rejected" || outcome === "stalled" ? outcome : undefined;
    this.#connectedAtMs = result === "connected" ? atMs : 0;
    this.#lostHandshakesInRow = outcome === "blocked" ? this.#lostHandshakesInRow + 1 : 0;
    const mayBeChance =
      outcome === "blocked" && this.#lostHandshakesInRow <= MAX_LOST_HANDSHAKES && !this.target.isFailed;
    if (!mayBeChance) this.tcpPasses = result === "connected" && this.estimator.isSilent;
    // One lost handshake proves nothing, so it leaves the coverage as it is.
    if (result !== "blocked" || this.tcp === "unknown" || this.estimator.has("tcp")) this.tcp = result;
    this.estimator.addHandshake(result, atMs);
  }

  async #openFlow(isFast: boolean): Promise<void> {
    this.#stepsSinceFlow = 0;
    let flow: ScanFlow;
    try {
      flow = await this.deps.network.openFlow(this.target);
    } catch (error) {
      return this.deps.onResult?.(error as Error);
    }
    this.deps.onResult?.();
    if (this.#isClosed) return flow.close();
    const openedAtMs = this.deps.clock.nowMs();
    this.#flows.add((this.#current = { flow, pending: 0, retries: 0, lostRetries: 0, fates: new Set(), openedAtMs }));
    return this.#probe(this.#current, "first", isFast);
  }

  async #probe(open: OpenFlow, kind: SmallProbe["kind"], isFast: boolean): Promise<void> {
    const probe = { kind, isFast, isControl: this.#isRetrying, atMs: this.deps.clock.nowMs() };
    open.pending += 1;
    if (kind === "retry") open.retries += 1;
    const reply = this.#send({ flow: open.flow });
    await (this.#counted = this.#counted.then(async () => {
      const hasReply = await reply;
      open.pending -= 1;
      if (hasReply !== undefined) this.estimator.add({ isLost: !hasReply, history: historyOf(open), ...probe });
      if (hasReply !== undefined) open.fates.add(hasReply);
      if (hasReply === true && this.estimator.isRegularFlowDown) this.#working ??= { open, probedAtMs: probe.atMs };
      if (hasReply === false && kind === "retry") open.lostRetries += 1;
      else if (hasReply === false) this.#considerAsSuspect(open);
      this.#closeUnusedFlows();
    }));
  }

  /** The estimator does not count this probe, because its flow was chosen for getting replies. */
  async #probeWorkingFlow(working: WorkingFlow): Promise<void> {
    const atMs = (working.probedAtMs = this.deps.clock.nowMs());
    const hasReply = await this.#send({ flow: working.open.flow });
    if (hasReply === false && this.#working === working) this.#working = undefined;
    if (hasReply !== true) return;
    this.otherFlowWorkedAtMs = atMs;
    this.estimator.addReply(atMs);
  }

  #considerAsSuspect(open: OpenFlow): void {
    const suspect = this.#suspect;
    const isCleared = suspect?.lostRetries === 0 && suspect.retries >= RETRIES_PER_SUSPECT;
    if (!this.estimator.isSilent && (!this.#isRetrying || isCleared)) this.#suspect = open;
  }

  async #probeSize(bytes: number): Promise<void> {
    const atMs = this.deps.clock.nowMs();
    const hasReply = await this.#send(bytes === 0 ? {} : { bytes });
    if (hasReply !== undefined) this.estimator.addSized(bytes, !hasReply, atMs);
    else if (this.coverage === undefined) this.check(true);
  }

  async #send(probe: ScanProbe): Promise<boolean | undefined> {
    const request = this.#request;
    const askRounds = request !== undefined && request.probesLeft-- > 0 ? request.rounds : undefined;
    const { clock, network } = this.deps;
    const sentAtMs = clock.nowMs();
    const onStall = (): void => this.estimator.onPeerStall(sentAtMs, clock.nowMs());
    const hasReply = await network.probe(this.target, { askRounds, onStall, ...probe });
    if (hasReply === true && request !== undefined) request.probesLeft = 0;
    return hasReply;
  }

  #closeUnusedFlows(): void {
    if (!this.#isRetrying && !this.estimator.arePathsSuspect) this.#suspect = undefined;
    for (const open of this.#flows) {
      const isUsed = open.pending > 0 || [this.#current, this.#suspect, this.#working?.open].includes(open);
      if (isUsed && !this.#isClosed) continue;
      open.flow.close();
      this.#flows.delete(open);
      this.#notePort(open);
    }
  }

  /** Only closed flows count, because traceroute must bind their port. */
  #notePort({ flow: { port }, fates, openedAtMs: atMs }: OpenFlow): void {
    if (port === undefined || fates.size !== 1) return;
    const passes = fates.has(true);
    const others = this.ports.filter((one) => one.port !== port);
    const oldest = others.filter((one) => one.passes === passes).at(-MAX_TRACED_PORTS);
    this.ports = [...others.filter((one) => one !== oldest), { port, passes, atMs }];
  }
}

function historyOf({ fates }: OpenFlow): FlowHistory {
  if (fates.has(true)) return fates.has(false) ? "recovered" : "answered";
  return fates.has(false) ? "unanswered" : "fresh";
}
