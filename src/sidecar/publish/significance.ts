/**
 * Whether a record changed enough to be written before the publish interval ends. A number must be beyond its change
 * threshold for a while, so that noise and flapping links cause no Raft writes. Other changes (capabilities, workloads,
 * the probe address) count at once.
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

/** Called with what was written last, what is now, and the monotonic time. */
export type Moved<R> = (before: R, now: R, monoMs: number) => boolean;

const HOLD_MS = 10_000;
/** A record that is older is written again if a link began. */
const LINKS_WAIT_MS = 60_000;

/** How far a number may be from what was written last. */
interface Threshold {
  /** In the unit of the value. */
  absolute: number;
  /** Share of the written value, 0..1. */
  relative: number;
}

const NUMBERS: readonly (Threshold & { of: (beacon: Beacon) => number | undefined })[] = [
  { of: ({ latency }) => latency?.us, absolute: 500, relative: 0.2 },
  { of: ({ jitterUs }) => jitterUs, absolute: 500, relative: 0.5 },
  { of: ({ lossRatio }) => lossRatio, absolute: 0.02, relative: 0.25 },
  { of: ({ queueDepth }) => queueDepth, absolute: 4, relative: 0.5 },
  { of: ({ bandwidthUsedKbit }) => bandwidthUsedKbit, absolute: 10_000, relative: 0.2 },
];

/** Remembers for how long each number has been beyond its threshold. */
export function beaconMovement(): Moved<Beacon> {
  const numbers = NUMBERS.map(({ of, ...threshold }) => ({ of, moved: numberMovement(threshold) }));
  return (before, now, monoMs) => {
    const moved = numbers.filter((number) => number.moved(number.of(before), number.of(now), monoMs));
    return moved.length > 0 || wasClockSet(before, now) || differ(before, now, BEACON_FACTS);
  };
}

/**
 * Of one number: whether it was beyond the threshold, and on the same side of it, for 10 s without a break. So a
 * flapping link writes nothing until it settles. A value that becomes known or unknown is beyond the threshold too. A
 * change counts until it is written, also if the write has to wait for the write limit.
 *
 *   written ──▶ [ written ± max(absolute, relative × written) ] ──out, same side, 10 s──▶ write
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

/** These count at once. */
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
 * A link that turns bad, much worse, much better or good again counts. Otherwise links count only if one begins or gets its first measurement:
 * at once until the node has eight of them, so that a new node's links are published within its first minute, and then
 * a minute after the last record. So a host with a new address is measured by both ends within two minutes. A link that
 * ends causes no write. A test of bandwidth counts, because there are few in a day. The values of links and the coordinate
 * change all the time, and are written with the next record.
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

/** Readers refuse what was written: for them it is of a time to come, or over. */
function wasClockSet(before: RecordHeader, now: RecordHeader): boolean {
  const laterMs = now.issuedAtMs - before.issuedAtMs;
  return laterMs < 0 || laterMs > before.validityMs;
}

/** Proofs grow all the time. */
function workloadsIn({ workloads }: NodeState): string {
  return JSON.stringify(workloads?.map((workload) => ({ ...workload, proof: undefined })));
}

/** A link that is gone has not turned: its other end died, or others were drawn. */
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

/** The silence of a dead peer has begun or ended, or a link was interrupted. Old faults that move or expire are no news. */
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

/** Each link, and what is measured of it. It begins anew if one end has another address, or was restarted. */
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
