/**
 * Plays a story on the simulated network, and looks at the verdict and at every node's check every five seconds.
 *
 * A phase has settled once the documented time for its slowest fault has passed since the last change. As in
 * docs/explain/faults.md, that time is doubled unless the cluster has 8 nodes. A restart has settled after 90 s.
 */
import { diagnoseCluster, type Diagnosis } from "../../../src/beacon/diagnosis/diagnosis.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import type { OwnNetworkDiagnosis } from "../../../src/sidecar/view/own-diagnosis.js";
import { type Packet, type SimulatedHost, SimulatedNetwork } from "../simulated-network.js";
import { FAULT_KINDS, starvedWaitMs } from "./fault-kinds.js";
import { liarOf, LYING_VARIES_S } from "./lies.js";
import { BLIP_S, type Fault, faultyHostOf, groupOf, isWide, type Story } from "./story.js";

export type Phase = "faults" | "worse" | "restart" | "repair";

export interface Look {
  atS: number;
  nowMs: number;
  phase: Phase;
  isSettled: boolean;
  nodes: readonly NodeView[];
  verdict: Pick<Diagnosis, "findings" | "bad" | "degraded">;
  checks: readonly OwnNetworkDiagnosis[];
  /** Since the start, the checks have read this many records, and this many more than they may. */
  reads: SimulatedHost["checkReads"];
}

const LOOK_INTERVAL_S = 5;
/** A settled phase is watched for this long. */
const SETTLED_WATCH_S = 30;
/** No phase settles sooner, because a node may hold back faults for a minute, and a new link needs 20 probes. */
const MIN_SETTLING_S = 90;
const ROLLING_RESTART_S = 60;
/** The story ends early once a repaired network has been clear for this long. */
const CLEAR_FOR_S = 45;

export function playStory(story: Story): Promise<Look[]> {
  return new Player(story).play();
}

/** Returns the size of the fault in a phase, once it has finished growing. */
export function sizeIn(phase: Phase, { size, worseSize = size }: Fault): number {
  return phase === "faults" ? size : worseSize;
}

export function isClear({ verdict, checks }: Look): boolean {
  const isGood = ({ state = "good" }: OwnNetworkDiagnosis): boolean => state === "good";
  return verdict.findings.length === 0 && checks.every(isGood);
}

class Player {
  readonly #network: SimulatedNetwork;
  readonly #looks: Look[] = [];
  #phase: Phase = "faults";
  #repairedAtS = Infinity;

  constructor(private readonly story: Story) {
    const { size, seed, firstRotationS = 1_800 } = story;
    this.#network = new SimulatedNetwork(size, seed, { firstRotationMs: 1_000 * firstRotationS, hasChecks: true });
  }

  async play(): Promise<Look[]> {
    const { faults, events = [], liar, restart } = this.story;
    this.#begin();
    const lastChangeS = Math.max(
      ...faults.map(({ startS, rampS = 0 }) => startS + rampS),
      ...events.map(({ atS }) => atS + BLIP_S),
      liar === undefined ? 0 : liar.startS + LYING_VARIES_S,
    );
    await this.#settle(lastChangeS + this.#settlingS("detectionS", faults));
    const worse = faults.filter(({ worseSize }) => worseSize !== undefined);
    if (worse.length > 0) {
      this.#phase = "worse";
      await this.#settle(this.#nowS + this.#settlingS("detectionS", worse));
    }
    if (restart !== undefined) {
      this.#phase = "restart";
      this.#restartAll(restart);
      // The sidecars continue from what they have saved, so they get no time to find the faults again.
      await this.#settle(this.#nowS + ROLLING_RESTART_S + restart.downS + MIN_SETTLING_S);
    }
    if (this.story.isUnrepaired) return this.#looks;
    [this.#phase, this.#repairedAtS] = ["repair", this.#nowS];
    if (liar !== undefined) this.#network.host(liar.host).forgeState = (state) => state;
    const fadedS = this.#nowS + Math.max(0, ...faults.map(({ rampS = 0 }) => rampS));
    const isOver = (): boolean =>
      this.#nowS > fadedS + CLEAR_FOR_S && this.#looks.slice(-CLEAR_FOR_S / LOOK_INTERVAL_S).every(isClear);
    await this.#settle(fadedS + this.#settlingS("recoveryS", faults), isOver);
    return this.#looks;
  }

  get #nowS(): number {
    return this.#network.time.monoMs() / 1_000;
  }

  #settlingS(time: "detectionS" | "recoveryS", faults: readonly Fault[]): number {
    const timesS = faults.map((fault) => {
      const sizes = [sizeIn(this.#phase, fault)];
      // A loss that fades passes through the slight sizes, whose end takes longest to confirm.
      const {
        sizes: { degraded },
      } = FAULT_KINDS[fault.kind];
      if (time === "recoveryS" && fault.rampS !== undefined && degraded !== undefined) sizes.push(degraded[0]);
      return Math.max(...sizes.map((size) => FAULT_KINDS[fault.kind][time](size, isWide(fault))));
    });
    return Math.max(MIN_SETTLING_S, Math.max(...timesS) * (this.story.size === 8 ? 1 : 2));
  }

  async #settle(settledAtS: number, isOver = (): boolean => false): Promise<void> {
    const network = this.#network;
    while (this.#nowS < settledAtS + SETTLED_WATCH_S && !isOver()) {
      await network.time.pass(1_000 * LOOK_INTERVAL_S);
      const [nodes, nowMs] = [network.views(), network.time.nowMs()];
      const { findings, bad, degraded } = diagnoseCluster({ nodes, nowMs });
      const total = (key: keyof Look["reads"]) => network.hosts.reduce((sum, host) => sum + host.checkReads[key], 0);
      this.#looks.push({
        atS: this.#nowS,
        nowMs,
        phase: this.#phase,
        isSettled: this.#nowS >= settledAtS,
        nodes,
        verdict: { findings, bad, degraded },
        checks: network.hosts.flatMap(({ check }) => check ?? []),
        reads: { records: total("records"), beyondPeersAndReporters: total("beyondPeersAndReporters") },
      });
    }
  }

  #begin(): void {
    const [network, { seed, faults, events = [], liar, pastHours }] = [this.#network, this.story];
    const at = (atS: number, run: () => void): void => network.time.after(1_000 * atS, run);
    for (const host of network.hosts) this.#label(host);
    network.impairment = (packet) => this.#fateOf(packet);
    if (pastHours !== undefined) network.addPastHours(pastHours);
    for (const { what, host, atS } of events) {
      if (what === "join") at(atS, () => this.#label(network.join()));
      if (what === "leave") at(atS, () => network.host(host).leave());
    }
    for (const fault of faults.filter(({ kind }) => kind === "starved"))
      network.host(faultyHostOf(fault) ?? 0).timerDelayMs = () =>
        this.#sizeNow(fault) > 0 ? starvedWaitMs(fault.size, network.random) : 0;
    for (const fault of faults.filter(({ kind }) => kind === "clock"))
      network.clocks.set(network.host(faultyHostOf(fault) ?? 0).name, () => 1_000 * this.#sizeNow(fault));
    network.hasOtherServers = faults.some(({ place }) => place.scope === "clients" && place.servers === 0);
    if (liar !== undefined)
      at(liar.startS, () => (network.host(liar.host).forgeState = liarOf(liar.lies, seed, network.time.nowMs())));
  }

  #label({ number, stateFields }: SimulatedHost): void {
    const { groups } = this.story;
    if (groups !== undefined) stateFields[groups.label] = `group-${groupOf(this.story, number)}`;
  }

  /** A host that has failed in Consul is left out, because an upgrade cannot reach it. */
  #restartAll({ downS, isCrash }: NonNullable<Story["restart"]>): void {
    const { time, hosts } = this.#network;
    for (const host of hosts.filter(({ hasLeft, isFailed }) => !hasLeft && !isFailed)) {
      const stopMs = (1_000 * ROLLING_RESTART_S * host.number) / hosts.length;
      time.after(stopMs, () => (isCrash ? (host.sidecar = "stopped") : host.stop()));
      time.after(stopMs + 1_000 * downS, () => host.restart());
    }
  }

  #sizeNow(fault: Fault): number {
    const { startS, rampS = 0 } = fault;
    const nowS = this.#nowS;
    if (nowS < startS || nowS >= this.#repairedAtS + rampS) return 0;
    const share = rampS === 0 ? 1 : Math.min(1, (nowS - startS) / rampS, 1 - (nowS - this.#repairedAtS) / rampS);
    return share * sizeIn(this.#phase, fault);
  }

  #fateOf(packet: Packet): number | undefined {
    const { faults, events = [], backgroundLossRatio = 0 } = this.story;
    const [{ random }, nowS] = [this.#network, this.#nowS];
    if (backgroundLossRatio > 0 && random() < backgroundLossRatio) return undefined;
    for (const { what, host, atS } of events)
      if (what === "blip" && nowS >= atS && nowS < atS + BLIP_S && (packet.from === host || packet.to === host))
        return undefined;
    let delayMs = 0;
    for (const fault of faults) {
      const size = this.#crosses(packet, fault) ? this.#sizeNow(fault) : 0;
      const ms = size > 0 ? FAULT_KINDS[fault.kind].fate(packet, size, random, nowS - fault.startS) : 0;
      if (ms === undefined) return undefined;
      delayMs += ms;
    }
    return delayMs;
  }

  #crosses({ from, to }: Packet, { kind, place }: Fault): boolean {
    if (place.scope === "cluster") return true;
    if (place.scope === "clients") return from > place.servers && to > place.servers;
    if (place.scope === "boundary") return (groupOf(this.story, from) === 0) !== (groupOf(this.story, to) === 0);
    if (place.scope === "link") return place.hosts.includes(from) && place.hosts.includes(to);
    return place.hosts[0] === to || (place.hosts[0] === from && !FAULT_KINDS[kind].isInbound);
  }
}
