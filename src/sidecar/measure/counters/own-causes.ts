/** Reads this node's counters, ports and traffic, and returns what the node signs about them. It logs each cause once. */
import type { Logger } from "pino";
import {
  DEFAULT_GOSSIP_PORT,
  DEFAULT_MIN_COUNT,
  isTableCounter,
  type RefusalName,
} from "../../../beacon/diagnosis/causes/sources.js";
import { busyText, causeText, noCauseText, slowPortText } from "../../../beacon/diagnosis/causes/words.js";
import { isDelay } from "../../../beacon/diagnosis/detect/delay.js";
import type { CountedProbe } from "../../../beacon/diagnosis/detect/probes.js";
import type {
  BusyPeriod,
  Cause,
  LinkFault,
  NodeState,
  SignedLinkReport,
  SlowPort,
} from "../../../beacon/records/record.js";
import { MAX_CAUSES } from "../../../beacon/records/codecs/state-codec.js";
import type { Clock } from "../../../runtime/clock.js";
import { parseNetDev } from "../interfaces.js";
import { HostRead } from "../reading.js";
import { CounterLog } from "./counter-log.js";
import {
  type CounterValue,
  type Devices,
  findDevices,
  findDevicesBehindNat,
  type HostKernel,
  readCounters,
  readPortModes,
  risesBetween,
} from "./counter-reader.js";
import type { PortSpeeds } from "./port-speeds.js";
import { ShortageWatch, type ShortageWatchDeps } from "./shortage-watch.js";
import { type Delay, delayOf, TrafficJumps } from "./traffic-jumps.js";

export interface OwnCausesDeps extends Pick<ShortageWatchDeps, "trySockets"> {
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
  refusedSends: () => readonly Cause[];
  /** True if a peer signs a fault on its link to this node. */
  isReported: boolean;
}

export type CauseFields = Pick<NodeState, "counters" | "slowPorts" | "busyPeriods" | "shortage">;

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
  /** An address of those devices. */
  #localAddress: string | undefined;
  #gossipPort = DEFAULT_GOSSIP_PORT;
  #firstReadMonoMs: number | undefined;
  #readMonoMs = Number.NEGATIVE_INFINITY;
  #suspectedSinceMs: number | undefined;
  #counters: CauseFields["counters"];
  #lastValues: readonly CounterValue[] | undefined;
  #tableFullAtMs = Number.NEGATIVE_INFINITY;
  #slowPorts: readonly SlowPort[] = [];
  readonly #loggedMonoMs = new Map<string, number>();
  readonly #counterRead: HostRead;
  readonly #trafficRead: HostRead;
  readonly #shortages: ShortageWatch;

  constructor(private readonly deps: OwnCausesDeps) {
    this.#counterRead = new HostRead(deps.clock);
    this.#trafficRead = new HostRead(deps.clock);
    this.#shortages = new ShortageWatch(deps);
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
    const shortage =
      this.#localAddress && this.#shortages.tick({ address: this.#localAddress, port: this.#gossipPort });
    const fields = {
      ...(shortage && { shortage }),
      ...(hasFault && this.#counters && { counters: this.#counters }),
      ...(this.#slowPorts.length > 0 && { slowPorts: this.#slowPorts }),
      ...(busyPeriods.length > 0 && { busyPeriods }),
    };
    this.#logNews(node, fields, faults);
    return fields;
  }

  async #readCounters({ address, gossipPort, refusedSends }: OwnSituation, startsMs: readonly number[]): Promise<void> {
    const { kernel, clock, speeds } = this.deps;
    this.#gossipPort = gossipPort ?? this.#gossipPort;
    if (address === undefined) return;
    const devices =
      (await findDevices(address, kernel)) ?? this.#devices ?? (await findDevicesBehindNat(address, kernel));
    this.#devices = devices;
    if (devices === undefined) return;
    const addresses = (kernel.interfaces()[devices.name] ?? []).map((one) => one.address);
    this.#localAddress = addresses.includes(address) ? address : (addresses[0] ?? this.#localAddress);
    const refused = refusedSends();
    const [values, modes] = await Promise.all([
      readCounters(devices, this.#gossipPort, kernel),
      readPortModes(devices, kernel),
    ]);
    this.#log.add(values, clock.nowMs(), startsMs);
    const report = this.#log.report(startsMs);
    const refusals = this.#refusalsAmong(refused, values);
    const causes = [...refusals, ...(report?.causes ?? [])].slice(0, MAX_CAUSES);
    this.#counters = refusals.length === 0 ? report : { read: report?.read ?? [], causes };
    this.#slowPorts = speeds.slowPortsOf(modes, clock.nowMs());
  }

  /**
   * A refused send is a cause without a usual rate. A full connection table refuses with the same error as a firewall,
   * so `values` must have been read after the sends, and two readings are needed to rule it out.
   */
  #refusalsAmong(refused: readonly Cause[], values: readonly CounterValue[]): Cause[] {
    const before = this.#lastValues;
    this.#lastValues = values;
    if (before === undefined) return [];
    const signs = [...risesBetween(before, values), ...values.filter(({ counter }) => counter === "conntrack-full")];
    if (signs.some(({ counter, value }) => isTableCounter(counter) && value > 0))
      this.#tableFullAtMs = this.deps.clock.nowMs();
    const mayBeTable = ({ counter, sinceMs }: Cause): boolean =>
      counter === ("own-firewall" satisfies RefusalName) && this.#tableFullAtMs >= sinceMs;
    return refused.filter((cause) => cause.count >= DEFAULT_MIN_COUNT && !mayBeTable(cause));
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

  #logNews(
    node: string,
    { counters, slowPorts = [], busyPeriods, shortage }: CauseFields,
    faults: readonly LinkFault[],
  ): void {
    const { logger } = this.deps;
    for (const port of slowPorts)
      if (this.#isNews(JSON.stringify(port)))
        logger.warn({ ...port, advice: slowPortText(node, port) }, "a network port is slower than it should be");
    if (shortage !== undefined && this.#isNews(shortage.resource))
      logger.warn({ resource: shortage.resource }, "this node has run out of ports or file descriptors");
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
