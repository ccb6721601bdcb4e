/**
 * Declares the faults that can happen in a story: what each does to a packet, and which level and times
 * docs/explain/faults.md promises for it.
 */
import type { Finding } from "../../../src/beacon/diagnosis/findings.js";
import type { Random } from "../seeded-random.js";
import type { Packet } from "../simulated-network.js";

type Range = readonly [low: number, high: number];

export interface FaultKind {
  /** The generator draws the kind this often, relative to the others. */
  weight: number;
  scopes: readonly Finding["scope"][];
  /** These sizes are clearly of one level. Only a ramp passes through the sizes between them. */
  sizes: { degraded?: Range; bad?: Range };
  /** If set, a fault of this kind can grow and fade, and is worse if it is larger. */
  canGrow?: true;
  /** If set, only packets towards the faulty host are affected. */
  isInbound?: true;
  text(size: number): string;
  /** Returns the extra delay of a packet in milliseconds, or undefined to drop it. `ageS` is the fault's age. */
  fate(packet: Packet, size: number, random: Random, ageS: number): number | undefined;
  /** These return the mean loss and delay of small packets, by which faults of different kinds are compared. */
  lossRatio?(size: number): number;
  delayMs?(size: number): number;
  /** These return the documented times to report the fault and to confirm its end, in a cluster of 8 nodes. */
  detectionS(size: number, isWide: boolean): number;
  recoveryS(size: number, isWide: boolean): number;
}

const ANYWHERE = ["host", "link", "boundary", "cluster"] as const;
const PATHS = 8;
const FLAP_S = 6;
const FOUND_BY_SCANS = { detectionS: () => 180, recoveryS: () => 180 };
const WITHOUT_SIZE = { bad: [1, 1] } as const;

const percent = (ratio: number): string => `${Number((100 * ratio).toPrecision(2))} %`;
const dropIf = (isDropped: boolean): 0 | undefined => (isDropped ? undefined : 0);
const pathOf = ({ from, to, sourcePort }: Packet): number =>
  (Math.imul(sourcePort + 65_536 * (from * 131 + to), 0x9e3779b1) >>> 16) % PATHS;

/** Returns how long a process waits that runs for only `share` of each 100 ms. */
export const starvedWaitMs = (share: number, random: Random): number => Math.max(0, 100 * (random() - share));

const KINDS = {
  loss: {
    weight: 10,
    scopes: ANYWHERE,
    sizes: { degraded: [0.004, 0.005], bad: [0.012, 0.5] },
    canGrow: true,
    text: (ratio) => `loses ${percent(ratio)}`,
    fate: (_, ratio, random) => dropIf(random() < ratio),
    lossRatio: (ratio) => ratio,
    // The times are inversely proportional to the loss: 10 minutes to call 1 % bad, and 6 minutes to find 0.5 %. The
    // end takes a minute after 10 %, 5 minutes after 2 %, and at most half an hour.
    detectionS: (ratio, isWide) => Math.max(isWide ? 150 : 60, (ratio > 0.0075 ? 6 : 1.8) / ratio),
    recoveryS: (ratio) => Math.min(1_800, Math.max(60, 6 / ratio)),
  },
  delay: {
    weight: 9,
    scopes: ANYWHERE,
    sizes: { degraded: [3, 7], bad: [15, 250] },
    canGrow: true,
    text: (ms) => `takes ${ms} ms more`,
    fate: (_, ms) => ms,
    delayMs: (ms) => ms,
    detectionS: (ms) => (ms < 10 ? 90 : 30),
    recoveryS: () => 60,
  },
  queue: {
    weight: 3,
    scopes: ["host", "link", "boundary"],
    sizes: { degraded: [0.2, 0.3], bad: [0.75, 0.95] },
    canGrow: true,
    text: (share) => `delays ${percent(share)} of the replies by 100 to 300 ms`,
    fate: (_, share, random) => (random() < share ? 100 + 200 * random() : 0),
    delayMs: (share) => 200 * share,
    detectionS: () => 120,
    recoveryS: () => 120,
  },
  path: {
    weight: 2,
    scopes: ANYWHERE,
    sizes: { degraded: [0.2, 0.3], bad: [1, 1] },
    canGrow: true,
    text: (ratio) => `loses ${percent(ratio)} on one of ${PATHS} paths`,
    fate: (packet, ratio, random) => dropIf(pathOf(packet) === 0 && random() < ratio),
    lossRatio: (ratio) => ratio / PATHS,
    detectionS: (ratio) => (ratio < 0.5 ? 600 : 180),
    recoveryS: (ratio) => (ratio < 0.5 ? 600 : 180),
  },
  silence: {
    weight: 2,
    scopes: ["host", "link"],
    sizes: WITHOUT_SIZE,
    text: () => "is silent",
    fate: () => undefined,
    lossRatio: () => 1,
    detectionS: () => 30,
    recoveryS: () => 60,
  },
  flapping: {
    weight: 2,
    scopes: ["host", "link"],
    sizes: { bad: [30, 60] },
    text: (periodS) => `is dead for ${FLAP_S} s every ${periodS} s`,
    fate: (_, periodS, __, ageS) => dropIf(ageS % periodS < FLAP_S),
    lossRatio: (periodS) => FLAP_S / periodS,
    detectionS: (periodS) => periodS + FLAP_S + 30,
    recoveryS: (periodS) => Math.max(120, 2.5 * periodS),
  },
  mtu: {
    weight: 1,
    scopes: ANYWHERE,
    sizes: { bad: [1_200, 1_400] },
    text: (limit) => `drops packets above ${limit} bytes`,
    fate: ({ bytes }, limit) => dropIf(bytes > limit),
    ...FOUND_BY_SCANS,
  },
  tcp: {
    weight: 0.7,
    scopes: ["host", "link"],
    sizes: WITHOUT_SIZE,
    text: () => "drops TCP",
    fate: ({ protocol }) => dropIf(protocol === "tcp"),
    ...FOUND_BY_SCANS,
  },
  "new-flows": {
    weight: 0.7,
    scopes: ["host"],
    sizes: WITHOUT_SIZE,
    isInbound: true,
    text: () => "takes no new flows",
    fate: ({ isNewFlow }) => dropIf(isNewFlow),
    ...FOUND_BY_SCANS,
  },
  "gossip-port": {
    weight: 0.7,
    scopes: ["host"],
    sizes: WITHOUT_SIZE,
    text: () => "blocks Consul's gossip",
    fate: ({ protocol }) => dropIf(protocol !== "probe"),
    detectionS: () => 60,
    recoveryS: () => 180,
  },
  "probe-port": {
    weight: 0.7,
    scopes: ["host"],
    sizes: WITHOUT_SIZE,
    isInbound: true,
    text: () => "blocks its probe port",
    fate: ({ protocol }) => dropIf(protocol === "probe"),
    detectionS: () => 60,
    recoveryS: () => 60,
  },
  starved: {
    weight: 1,
    scopes: ["host"],
    sizes: { degraded: [0.55, 0.65] },
    isInbound: true,
    text: (share) => `runs its sidecar for ${percent(share)} of each 100 ms`,
    fate: ({ protocol }, share, random) => (protocol === "probe" ? starvedWaitMs(share, random) : 0),
    detectionS: () => 90,
    recoveryS: () => 120,
  },
  /** The size is the offset in seconds. No packet is touched, but sidecars reject records (simulated-clock.ts). */
  clock: {
    weight: 0,
    scopes: [],
    sizes: {},
    text: (offsetS) => `has a clock that is ${Math.abs(offsetS)} s ${offsetS > 0 ? "ahead" : "behind"}`,
    fate: () => 0,
    detectionS: () => 60,
    recoveryS: () => 90,
  },
} satisfies Record<string, FaultKind>;

export type FaultKindName = keyof typeof KINDS;
export const FAULT_KINDS: Readonly<Record<FaultKindName, FaultKind>> = KINDS;

/** Returns whether a fault of this kind and size is documented as bad. */
export function isBadSize(kind: FaultKindName, size: number): boolean {
  return size >= (FAULT_KINDS[kind].sizes.bad?.[0] ?? Infinity);
}
