/** Reads this node's counters, ports and traffic, and returns what the node signs about them. It logs each cause once. */
import type { Logger } from "pino";
import { DEFAULT_GOSSIP_PORT } from "../../../beacon/diagnosis/causes/sources.js";
import { busyText, causeText, noCauseText, slowPortText } from "../../../beacon/diagnosis/causes/words.js";
import { isDelay } from "../../../beacon/diagnosis/detect/delay.js";
import type { CountedProbe } from "../../../beacon/diagnosis/detect/probes.js";
import type { BusyPeriod, LinkFault, NodeState, SignedLinkReport, SlowPort } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import { parseNetDev } from "../interfaces.js";
import { HostRead } from "../reading.js";
import { CounterLog } from "./counter-log.js";
import {
  type Devices,
  findDevices,
  findDevicesBehindNat,
  type HostKernel,
  readCounters,
  readPortModes,
} from "./counter-reader.js";
import type { PortSpeeds } from "./port-speeds.js";
import { type Delay, delayOf, TrafficJumps } from "./traffic-jumps.js";

export interface OwnCausesDeps {
  kernel: HostKernel;
  clock: Clock;
  logger: Pick<Logger, "info" | "warn">;
  speeds: Pick<PortSpeeds, "slowPortsOf">;
}

export interface OwnSituation {
  node: string;
  /** The Consul agent's gossip address. It is undefined until the node has joined. */
  address: string | undefined;
  gossipPort: number | undefined;
  links: readonly SignedLinkReport[];
  recentProbes: () => readonly (readonly CountedProbe[])[];
  /** True if a peer signs a fault on its link to this node. */
  isReported: boolean;
}

export type CauseFields = Pick<NodeState, "counters" | "slowPorts" | "busyPeriods">;

/** The intervals are just under a multiple of the tick of 5 s. */
const REST_INTERVAL_MS = 29_000;
const FAULT_INTERVAL_MS = 9_000;
/** After the start, the short interval applies for this long, so that the usual rates are soon known. */
const WARM_UP_MS = 60_000;
/** A fault without a start of this node's own, such as one that it is still confirming, has lasted about this long. */
const ASSUMED_FAULT_AGE_MS = 15_000;
/** A line is logged again only if its subject has been absent for this long. */
const LOG_HOLD_DOWN_MS = 1_800_000;

export class OwnCauses {
  readonly #log = new CounterLog();
  readonly #traffic = new TrafficJumps();
  /** The devices stay known while their carrier is lost, when no running interface has the address. */
  #devices: Devices | undefined;
  #gossipPort = DEFAULT_GOSSIP_PORT;
  #firstReadMonoMs: number | undefined;
  #readMonoMs = Number.NEGATIVE_INFINITY;
  #suspectedSinceMs: number | undefined;
  #counters: CauseFields["counters"];
  #slowPorts: readonly SlowPort[] = [];
  readonly #loggedMonoMs = new Map<string, number>();
  readonly #counterRead: HostRead;
  readonly #trafficRead: HostRead;

  constructor(private readonly deps: OwnCausesDeps) {
    this.#counterRead = new HostRead(deps.clock);
    this.#trafficRead = new HostRead(deps.clock);
  }

  /** Call it at each tick. It never rejects or hangs because of a file that it cannot read. */
  async fields(situation: OwnSituation): Promise<CauseFields> {
    const { clock } = this.deps;
    const { node, links, recentProbes, isReported } = situation;
    const faults = links.flatMap((link) => link.faults ?? []).filter(({ untilMs }) => untilMs === undefined);
    const hasFault = isReported || faults.length > 0;
    // A mere suspicion only makes the readings more frequent. It causes no write and no log line.
    const isSuspected = hasFault || links.some(({ isUndecided }) => isUndecided);
    const hasBegun = isSuspected && this.#suspectedSinceMs === undefined;
    this.#suspectedSinceMs = isSuspected ? (this.#suspectedSinceMs ?? clock.nowMs() - ASSUMED_FAULT_AGE_MS) : undefined;
    const startsMs = [...new Set([...faults.map(({ sinceMs }) => sinceMs), this.#suspectedSinceMs ?? []].flat())];

    // If the next read is stuck, the counters of an earlier fault must not be signed for this one.
    if (hasBegun) this.#counters = undefined;

    const monoMs = clock.monoMs();
    const isWarm = monoMs - (this.#firstReadMonoMs ??= monoMs) >= WARM_UP_MS;
    if (hasBegun || monoMs - this.#readMonoMs >= (isWarm && !isSuspected ? REST_INTERVAL_MS : FAULT_INTERVAL_MS)) {
      this.#readMonoMs = monoMs;
      await this.#counterRead.run(() => this.#readCounters(situation, startsMs));
    }
    const delay = (): Delay => delayOf(links, recentProbes(), clock.nowMs());
    const busyPeriods = (await this.#trafficRead.run(() => this.#readTraffic(delay))) ?? [];
    const fields = {
      ...(hasFault && this.#counters && { counters: this.#counters }),
      ...(this.#slowPorts.length > 0 && { slowPorts: this.#slowPorts }),
      ...(busyPeriods.length > 0 && { busyPeriods }),
    };
    this.#logNews(node, fields, faults);
    return fields;
  }

  async #readCounters({ address, gossipPort }: OwnSituation, startsMs: readonly number[]): Promise<void> {
    const { kernel, clock, speeds } = this.deps;
    this.#gossipPort = gossipPort ?? this.#gossipPort;
    if (address === undefined) return;
    const devices =
      (await findDevices(address, kernel)) ?? this.#devices ?? (await findDevicesBehindNat(address, kernel));
    this.#devices = devices;
    if (devices === undefined) return;
    const [values, modes] = await Promise.all([
      readCounters(devices, this.#gossipPort, kernel),
      readPortModes(devices, kernel),
    ]);
    this.#log.add(values, clock.nowMs(), startsMs);
    this.#counters = this.#log.report(startsMs);
    this.#slowPorts = speeds.slowPortsOf(modes, clock.nowMs());
  }

  async #readTraffic(delay: () => Delay): Promise<BusyPeriod[]> {
    if (this.#devices === undefined) return [];
    const { kernel, clock } = this.deps;
    const { name, ports } = this.#devices;
    const names = ports.length === 0 ? [name] : ports;
    const own = parseNetDev(await kernel.file("/proc/net/dev")).filter((one) => names.includes(one.name));
    const sum = (of: "receiveBytes" | "transmitBytes"): number => own.reduce((all, one) => all + one[of], 0);
    const totals = { receiveBytes: sum("receiveBytes"), transmitBytes: sum("transmitBytes") };
    return this.#traffic.add(own.length === 0 ? undefined : totals, clock.nowMs(), delay);
  }

  #logNews(node: string, { counters, slowPorts = [], busyPeriods }: CauseFields, faults: readonly LinkFault[]): void {
    const { logger } = this.deps;
    for (const port of slowPorts)
      if (this.#isNews(JSON.stringify(port)))
        logger.warn({ ...port, advice: slowPortText(node, port) }, "a network port is slower than it should be");
    const busy = busyPeriods?.at(-1);
    if (busy !== undefined && busy.untilMs === undefined && faults.some(isDelay) && this.#isNews("busy"))
      logger.info({ text: busyText(node, busy) }, "a delay began with a jump in this node's own traffic");
    for (const cause of counters?.causes ?? []) {
      const { counter, device, count } = cause;
      if (this.#isNews(`${counter} ${device}`))
        logger.warn(
          { counter, device, count, advice: causeText(node, cause) },
          "a host counter increased during a network fault",
        );
    }
    if (faults.length > 0 && counters?.causes.length === 0 && this.#isNews("none"))
      logger.info(
        { text: noCauseText([{ node, ...counters }]) },
        "no host counter has increased during the network fault so far",
      );
  }

  #isNews(subject: string): boolean {
    const monoMs = this.deps.clock.monoMs();
    const isNews = monoMs - (this.#loggedMonoMs.get(subject) ?? -Infinity) >= LOG_HOLD_DOWN_MS;
    this.#loggedMonoMs.set(subject, monoMs);
    return isNews;
  }
}
