/** Defines the gray faults and the quiet cases (which must raise no alarm), and how to cause each in a lab. */
import { spawn } from "node:child_process";
import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import type { FindingKind } from "../../src/beacon/diagnosis/kinds.js";
import type { ClusterHealth } from "../../src/beacon/diagnosis/verdict.js";
import { type ExpectedFinding, GRAY_FAULTS } from "../../test/harness/gray-faults.js";
import type { Host } from "../../test/harness/lab.js";
import * as faults from "../../test/harness/lab-faults.js";

/** Describes the part of a lab where a fault is injected. */
export interface Site {
  hosts: readonly Host[];
  /** The faulty host, or one end of the faulty link. */
  host: Host;
  /**
   * The fault lies between these two groups of hosts. For a host or link fault, the second group has the peers of
   * `host`.
   */
  crossing: faults.Crossing;
  /** Nothing runs on this host at the start. */
  spare: Host;
  /** The signal aborts at the end of the run. */
  signal: AbortSignal;
}

export interface Row {
  /** The ID is the row's number in the result table, with a letter if the row has several cases. */
  id: string;
  name: string;
  /** Absent if there must be no finding. */
  expected?: ExpectedFinding;
  /** The fault is injected before the agents start, or before the sidecars do. By default it follows the warm-up. */
  before?: "agents" | "sidecars";
  /**
   * Injects the fault. The detection time counts from when this resolves or, with `before`, from the start of the
   * sidecars.
   */
  inject?: (site: Site) => Promise<unknown>;
  /** The injection takes about this long. */
  injectionS?: number;
  /** Keeps disturbing the lab until the site's signal aborts. */
  sustain?: (site: Site) => Promise<unknown>;
  /** A temporary finding of this kind at the same place does not count as wrong. */
  interimKind?: FindingKind;
  /** Checks the details of the finding, beyond its kind and place. */
  hasFigures?: (finding: Finding) => boolean;
  /** Checks the last verdict of a run that must have no finding. */
  endsWith?: (verdict: ClusterHealth, site: Site) => boolean;
}

/** Builds a row that expects the same finding as the simulated fault with this name. */
function row(id: string, name: string, inject: Row["inject"], more: Partial<Row> = {}): Row {
  const expected = GRAY_FAULTS.find((fault) => fault.name === name);
  if (expected === undefined) throw new Error(`The simulation has no fault "${name}".`);
  return { id, name, expected, ...(inject && { inject }), ...more };
}

const sleepSeconds = (seconds: number, signal: AbortSignal) => sleep(seconds * 1_000, undefined, { signal });
const dropAll = ({ crossing }: Site) => faults.drop(crossing);
const lossy = (percent: number) => (site: Site) => faults.drop(site.crossing, faults.roundTripLoss(percent));
const delayed =
  (ms: number, share = 1) =>
  ({ host, crossing }: Site) =>
    host.delaySome(share, ms, ...crossing[1]);
const onePath = (percent: number) => (site: Site) => faults.breakOnePath(site.crossing, 8, percent);
/** Each direction is hashed to a path independently, so 23 % of the round trips use a given one of 8 paths. */
const hasOnePathShare = ({ shareRatio = 0 }: Finding): boolean => shareRatio > 0.08 && shareRatio < 0.45;

/** Cuts the link twice, and resolves when the second outage is over. */
const flapping = (deadS: number, everyS: number) => async (site: Site) => {
  for (const pauseS of [everyS - deadS, 0]) {
    await dropAll(site);
    await sleepSeconds(deadS, site.signal);
    await faults.repair(site.crossing.flat());
    await sleepSeconds(pauseS, site.signal);
  }
};

async function freeze({ host, signal }: Site): Promise<void> {
  for (const program of [host.agent, host.sidecar]) program.pause();
  await sleepSeconds(20, signal);
  for (const program of [host.agent, host.sidecar]) program.resume();
}

/** Imitates a CPU quota of 40 % by stopping and continuing the sidecar's process. */
async function starve({ host: { sidecar }, signal }: Site): Promise<never> {
  for (;;) {
    sidecar.pause();
    await sleep(60);
    sidecar.resume();
    await sleepSeconds(0.04, signal);
  }
}

async function keepCoresBusy({ signal }: Site): Promise<void> {
  const loops = Array.from({ length: availableParallelism() }, () => spawn(process.execPath, ["-e", "for (;;);"]));
  await sleepSeconds(86_400, signal).finally(() => loops.forEach((loop) => loop.kill()));
}

/** Restarts all sidecars in rotation, except on the first and the last host, whose verdicts are being watched. */
async function restartSidecars({ hosts, signal }: Site): Promise<never> {
  for (;;)
    for (const { sidecar } of hosts.slice(1, -1)) {
      await sidecar.restart({ signal });
      await sleepSeconds(25, signal);
    }
}

async function comeAndGo({ spare, signal }: Site): Promise<never> {
  for (;;) {
    await spare.start();
    await sleepSeconds(45, signal);
    await spare.sidecar.stop();
    await spare.agent.stop();
    await sleepSeconds(30, signal);
  }
}

/**
 * Adds loss and jitter to every host. The loss is divided by 4, because a round trip crosses each host's wire twice.
 */
async function addLossAndJitter({ hosts }: Site): Promise<void> {
  for (const { space } of hosts) (await space.lossyWire({ lossRatio: 0.003 / 4, jitterMs: 2.5 })).bad();
}

const probePort = (scope: ExpectedFinding["scope"]): ExpectedFinding => ({
  kind: "probe-port",
  scope,
  level: "bad",
  withinS: 60,
});
const PORT = String(faults.PROBE_PORT);

export const ROWS: readonly Row[] = [
  row("1a", "a host is silent", dropAll),
  row("1b", "a link is silent", dropAll),
  row("1c", "a host loses 10 %", lossy(10)),
  row("1d", "a link loses 10 %", lossy(10)),
  row("1e", "a host takes 30 ms more", delayed(30)),
  row("1f", "a link takes 30 ms more", delayed(30)),
  row("2", "a host loses 1 %", lossy(1)),
  row("3a", "a host loses 0.5 %", lossy(0.5)),
  row("3b", "a host loses 0.1 %", lossy(0.1)),
  row("4a", "a link is dead for 8 s every 150 s", flapping(8, 150), { injectionS: 158, interimKind: "no-answer" }),
  row("4b", "a link is dead for 8 s every 10 min", flapping(8, 600), { injectionS: 608, interimKind: "no-answer" }),
  row("5", "a host's 0.3 ms become 4 ms", delayed(3.7)),
  row("6", "one reply in five of a host is 100 ms late", delayed(100, 0.2)),
  row("7", "a host drops packets above 1,400 bytes", ({ crossing }) => faults.dropAbove(crossing, 1_400), {
    hasFigures: ({ worst }) => worst?.packetBytes === 1_400,
  }),
  row("8", "one of a host's 8 paths is dead", onePath(100), { hasFigures: hasOnePathShare }),
  row("9", "one of a host's 8 paths loses 20 %", onePath(20)),
  row("10", "a host takes no new flows", ({ host }) => faults.refuseNewFlows(host)),
  row("11", "a link drops TCP", ({ crossing }) => faults.dropTcp(crossing)),
  row("12", "a host's gossip port is blocked", ({ crossing }) => faults.blockGossip(crossing), { interimKind: "tcp" }),
  row("13", "the line between two halves loses 15 %", lossy(15)),
  row("14", "the whole switch loses 15 %", lossy(15)),
  row("15a", "the probe port is closed everywhere", ({ crossing }) => faults.drop(crossing, `udp dport ${PORT}`), {
    before: "sidecars",
    hasFigures: ({ hint }) => hint === undefined,
  }),
  {
    id: "15b",
    name: "only the replies are dropped, everywhere",
    expected: probePort("cluster"),
    before: "sidecars",
    inject: ({ crossing }) => faults.drop(crossing, `udp sport ${PORT}`),
    hasFigures: ({ hint }) => hint?.type === "replies-blocked",
  },
  {
    id: "15c",
    name: "a host's gateway rewrites source addresses",
    expected: probePort("host"),
    before: "agents",
    inject: ({ host }) => faults.rewriteSources(host),
    hasFigures: ({ hint }) => hint?.type === "unknown-sender",
  },
  row("16a", "a host freezes for 20 s", freeze, { interimKind: "no-answer" }),
  row("16b", "a sidecar gets 40 % of each 100 ms", undefined, { sustain: starve }),
  {
    id: "17",
    name: "a host is 150 ms away from the start",
    before: "agents",
    inject: delayed(150),
    endsWith: ({ level, tested: { slowest } = {} }, { host }) =>
      level === "good" &&
      slowest !== undefined &&
      slowest.rttUs >= 150_000 &&
      [slowest.from, slowest.to].includes(host.name),
  },
  { id: "quiet-a", name: "all cores are busy", sustain: keepCoresBusy },
  { id: "quiet-b", name: "sidecars restart", sustain: restartSidecars },
  { id: "quiet-c", name: "a host comes and goes", sustain: comeAndGo },
  {
    id: "quiet-d",
    name: "half of the hosts have jumbo frames",
    before: "agents",
    inject: ({ hosts }) => Promise.all(hosts.slice(hosts.length / 2).map((host) => faults.setMtu(host, 9_000))),
  },
  {
    id: "quiet-e",
    name: "ICMP reports an MTU of 1,400 bytes",
    before: "agents",
    inject: ({ crossing }) => faults.routeWithMtu(crossing, 1_400),
  },
  { id: "quiet-f", name: "0.3 % loss and 5 ms of jitter everywhere", before: "agents", inject: addLossAndJitter },
];

/** Parses a list such as `1,4b,quiet` and keeps its order. A number, or `quiet`, selects all of its cases. */
export function rowsOf(list: string): Row[] {
  if (list === "all") return [...ROWS];
  if (list === "faults") return ROWS.filter(({ expected }) => expected !== undefined);
  return list.split(",").flatMap((wanted) => {
    const found = ROWS.filter(({ id }) => id === wanted || id.replace(/-?[a-z]$/, "") === wanted);
    if (found.length > 0) return found;
    throw new RangeError(`--rows: there is no row "${wanted}". The rows are ${ROWS.map(({ id }) => id).join(", ")}.`);
  });
}
