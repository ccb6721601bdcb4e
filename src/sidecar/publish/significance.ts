/**
 * Decides whether a record has changed enough to be written before its publish interval ends. Numbers pass a deadband
 * with hold-down, so that noise and flapping links cause no Raft writes. Other changes, such as capabilities, workloads
 * or the probe address, count at once.
 */
import { hasPresentMoved } from "../../beacon/quality/present.js";
import type {
  Beacon,
  LinkFault,
  NodeState,
  PeerFault,
  RecordHeader,
  SignedLinkHalf,
} from "../../beacon/records/record.js";
import { DEFAULT_PEER_COUNT } from "../probe/choose-peers.js";

/** Returns true if `now` differs significantly from `before`, the value that was written last. */
export type Moved<R> = (before: R, now: R, monoMs: number) => boolean;

const HOLD_MS = 10_000;
/** A new link triggers a write only if the last state is this old, unless the node still has few links. */
const LINKS_WAIT_MS = 60_000;

/** A change is ignored while it is within the larger of these two distances from the value that was written last. */
interface Threshold {
  /** This distance is in the unit of the value. */
  absolute: number;
  /** This distance is a share of the written value, from 0 to 1. */
  relative: number;
}

const NUMBERS: readonly (Threshold & { of: (beacon: Beacon) => number | undefined })[] = [
  { of: ({ latency }) => latency?.us, absolute: 500, relative: 0.2 },
  { of: ({ jitterUs }) => jitterUs, absolute: 500, relative: 0.5 },
  { of: ({ lossRatio }) => lossRatio, absolute: 0.02, relative: 0.25 },
  { of: ({ queueDepth }) => queueDepth, absolute: 4, relative: 0.5 },
  { of: ({ bandwidthUsedKbit }) => bandwidthUsedKbit, absolute: 10_000, relative: 0.2 },
];

/** Creates a change detector for beacons. It keeps a hold-down timer for each number, so each writer needs its own. */
export function beaconMovement(): Moved<Beacon> {
  const numbers = NUMBERS.map(({ of, ...threshold }) => ({ of, moved: numberMovement(threshold) }));
  return (before, now, monoMs) => {
    const moved = numbers.filter((number) => number.moved(number.of(before), number.of(now), monoMs));
    return moved.length > 0 || wasClockSet(before, now) || differ(before, now, BEACON_FACTS);
  };
}

/**
 * Creates a deadband with hold-down for one number. A change is significant once the number has stayed outside
 * `written ± max(absolute, relative × written)`, on the same side, for 10 s, and it remains so until it is written. A
 * value that becomes known or unknown is outside the band too.
 */
export function numberMovement(threshold: Threshold): Moved<number | undefined> {
  let outside: { side: Side; before: number | undefined; sinceMs: number } | undefined;
  return (before, now, monoMs) => {
    const side = sideOf(before, now, threshold);
    if (side === undefined) outside = undefined;
    else if (outside?.side !== side || outside.before !== before) outside = { side, before, sinceMs: monoMs };
    return outside !== undefined && monoMs - outside.sinceMs >= HOLD_MS;
  };
}

type Side = "above" | "below" | "appeared" | "vanished";

function sideOf(before: number | undefined, now: number | undefined, threshold: Threshold): Side | undefined {
  if (before === undefined) return now === undefined ? undefined : "appeared";
  if (now === undefined) return "vanished";
  const width = Math.max(threshold.absolute, Math.abs(before) * threshold.relative);
  if (now > before + width) return "above";
  return now < before - width ? "below" : undefined;
}

/** Any change of these fields is significant at once. */
const BEACON_FACTS: readonly (keyof Beacon)[] = [
  "priceMicroUsdPerGb",
  "bandwidthLimitKbit",
  "bandwidthPromisedKbit",
  "bandwidthMeasuredKbit",
  "declaredReputation",
  "node",
  "datacenter",
  "validityMs",
  "capabilities",
];
const STATE_FACTS: readonly (keyof NodeState)[] = [
  "node",
  "datacenter",
  "nodeId",
  "address",
  "nomadNodeId",
  "validityMs",
  "zone",
  "rack",
  "prices",
  "probe",
  "scanMtu",
  "stalledAtMs",
  "unknownSender",
];

function differ<R>(before: R, now: R, facts: readonly (keyof R)[]): boolean {
  return facts.some((fact) => JSON.stringify(before[fact]) !== JSON.stringify(now[fact]));
}

/**
 * Returns true if the state has changed enough to be written early.
 *
 * A link fault that begins, changes or ends counts, and so does a new bandwidth test. A link that begins or gets its
 * first measurement counts at once while the node has fewer than eight, so that a new node publishes its links in its
 * first minute. After that it counts a minute after the last write. A link that ends does not count. Link measurements
 * and the coordinate change constantly, so they wait for the next write.
 */
export const stateMoved: Moved<NodeState> = (before, now) =>
  wasClockSet(before, now) ||
  ((!hasItsLinks(before) || now.issuedAtMs - before.issuedAtMs >= LINKS_WAIT_MS) && hasNewLink(before, now)) ||
  hasTurnedLink(before, now) ||
  hasOtherNews(before, now) ||
  hasPresentMoved(before.links, now.links) ||
  before.bandwidthTests?.at(-1)?.id !== now.bandwidthTests?.at(-1)?.id ||
  differ(before, now, STATE_FACTS) ||
  workloadsIn(before) !== workloadsIn(now);

/** Returns true if the wall clock has stepped, so that peers reject the written record as future or expired. */
function wasClockSet(before: RecordHeader, now: RecordHeader): boolean {
  const laterMs = now.issuedAtMs - before.issuedAtMs;
  return laterMs < 0 || laterMs > before.validityMs;
}

/** Serializes the workloads for comparison, without their run records, which change constantly. */
function workloadsIn({ workloads }: NodeState): string {
  return JSON.stringify(workloads?.map((workload) => ({ ...workload, proof: undefined })));
}

/** Returns true if a current link has other open faults than before. A link that was dropped does not count. */
function hasTurnedLink({ links = [] }: NodeState, now: NodeState): boolean {
  const troublesOf = ({ faults = [], isUndecided }: SignedLinkHalf): string =>
    faults
      .filter(({ untilMs }) => untilMs === undefined)
      .map(({ what, tcpPasses, packetBytes }) => [what, tcpPasses, packetBytes].join())
      .concat(isUndecided ? ["undecided"] : [])
      .join();
  const before = new Map(links.map((half) => [half.peerKey, troublesOf(half)]));
  return (now.links ?? []).some((half) => troublesOf(half) !== (before.get(half.peerKey) ?? ""));
}

/** Returns true if a peer became or stopped being unresponsive, or if a link has a new interruption. */
function hasOtherNews({ otherFaults: before = [] }: NodeState, { otherFaults: now = [] }: NodeState): boolean {
  const keysOf = (faults: readonly PeerFault[], test: (fault: LinkFault) => boolean): string[] =>
    faults.filter(({ fault }) => test(fault)).map(({ peer, fault }) => `${peer} ${fault.sinceMs}`);
  const isSilence = ({ what, untilMs }: LinkFault): boolean => what === "no-answer" && untilMs === undefined;
  const isInterruption = ({ what }: LinkFault): boolean => what === "interruption";
  const written = new Set(keysOf(before, isInterruption));
  return (
    keysOf(before, isSilence).join() !== keysOf(now, isSilence).join() ||
    keysOf(now, isInterruption).some((key) => !written.has(key))
  );
}

function hasItsLinks({ links = [] }: NodeState): boolean {
  return links.filter(({ outgoing }) => outgoing !== undefined).length >= DEFAULT_PEER_COUNT;
}

function hasNewLink(before: NodeState, now: NodeState): boolean {
  const begun = new Set(linksBegun(before));
  return linksBegun(now).some((each) => !begun.has(each));
}

/** Returns one key for each link and each of its measurements. A restart or a new address gives a new session key. */
function linksBegun({ links = [] }: NodeState): string[] {
  return links.flatMap(({ peerKey, rtt, scanned, outgoing, incoming }) =>
    [
      "",
      rtt && "rtt",
      scanned && "scanned",
      outgoing && `to ${outgoing.session}`,
      incoming && `from ${incoming.session}`,
    ]
      .filter((what) => what !== undefined)
      .map((what) => `${peerKey} ${what}`),
  );
}
