/**
 * Decides whether a record has changed enough to be written before its publish interval ends. Numbers pass a deadband
 * with hold-down, so that noise and flapping links cause no Raft writes. Other changes, such as capabilities, workloads
 * or the probe address, count at once.
 */
import { hasFaultSeverityChanged } from "../../beacon/diagnosis/detect/present.js";
import { handshakeStatusOf } from "../../beacon/records/codecs/handshake-codec.js";
import type { PortTest } from "../../beacon/records/codecs/reach-codec.js";
import type {
  Beacon,
  Cause,
  LinkFault,
  NodeState,
  PeerFault,
  RecordHeader,
  SignedLinkReport,
} from "../../beacon/records/record.js";
import { DEFAULT_PEER_COUNT } from "../probe/peers/choose-peers.js";

/** Returns true if `now` differs significantly from `before`, the value that was written last. */
export type ChangeDetector<R> = (before: R, now: R, monoMs: number) => boolean;

const HOLD_DOWN_MS = 10_000;
/**
 * A new link triggers an early write only if the last written state is at least this old. A node with few links does
 * not wait.
 */
const NEW_LINK_DELAY_MS = 60_000;

/**
 * A change is ignored while it stays within `absolute` or `relative`, whichever is larger, of the value that was
 * written last.
 */
export interface Deadband {
  /** The half-width of the band, in the unit of the value. */
  absolute: number;
  /** The half-width of the band, as a share of the written value, from 0 to 1. */
  relative: number;
}

const BEACON_DEADBANDS: readonly (Deadband & { of: (beacon: Beacon) => number | undefined })[] = [
  { of: ({ latency }) => latency?.us, absolute: 500, relative: 0.2 },
  { of: ({ jitterUs }) => jitterUs, absolute: 500, relative: 0.5 },
  { of: ({ lossRatio }) => lossRatio, absolute: 0.02, relative: 0.25 },
  { of: ({ queueDepth }) => queueDepth, absolute: 4, relative: 0.5 },
  { of: ({ bandwidthUsedKbit }) => bandwidthUsedKbit, absolute: 10_000, relative: 0.2 },
];

/** Creates a change detector for beacons. It keeps a hold-down timer for each number, so each writer needs its own. */
export function beaconChangeDetector(): ChangeDetector<Beacon> {
  const numbers = BEACON_DEADBANDS.map(({ of, ...deadband }) => ({ of, hasChanged: deadbandDetector(deadband) }));
  return (before, now, monoMs) => {
    // Each detector must see each beacon to keep its timer right, so this does not stop at the first change.
    const changed = numbers.filter(({ of, hasChanged }) => hasChanged(of(before), of(now), monoMs));
    return (
      changed.length > 0 || hasClockStepped(before, now) || anyFieldDiffers(before, now, BEACON_FIELDS_WITHOUT_DEADBAND)
    );
  };
}

/** Returns whether a number is outside its deadband or another field has changed, without a hold-down. */
export function differsNoticeably(before: Beacon, now: Beacon): boolean {
  return (
    BEACON_DEADBANDS.some((band) => sideOutsideDeadband(band.of(before), band.of(now), band) !== undefined) ||
    anyFieldDiffers(before, now, BEACON_FIELDS_WITHOUT_DEADBAND)
  );
}

/**
 * Creates a deadband with hold-down for one number. A change is significant once the number has stayed outside
 * `written ± max(absolute, relative × written)`, on the same side, for 10 s, and it remains so until it is written. A
 * value that becomes known or unknown is outside the band too.
 */
export function deadbandDetector(deadband: Deadband): ChangeDetector<number | undefined> {
  let outside: { side: DeadbandSide; before: number | undefined; sinceMs: number } | undefined;
  return (before, now, monoMs) => {
    const side = sideOutsideDeadband(before, now, deadband);
    if (side === undefined) outside = undefined;
    else if (outside?.side !== side || outside.before !== before) outside = { side, before, sinceMs: monoMs };
    return outside !== undefined && monoMs - outside.sinceMs >= HOLD_DOWN_MS;
  };
}

type DeadbandSide = "above" | "below" | "appeared" | "vanished";

export function sideOutsideDeadband(
  before: number | undefined,
  now: number | undefined,
  deadband: Deadband,
): DeadbandSide | undefined {
  if (before === undefined) return now === undefined ? undefined : "appeared";
  if (now === undefined) return "vanished";
  const width = Math.max(deadband.absolute, Math.abs(before) * deadband.relative);
  if (now > before + width) return "above";
  return now < before - width ? "below" : undefined;
}

/** Any change of these fields is significant at once. */
const BEACON_FIELDS_WITHOUT_DEADBAND: readonly (keyof Beacon)[] = [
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
const STATE_FIELDS_WITHOUT_DEADBAND: readonly (keyof NodeState)[] = [
  "node",
  "datacenter",
  "nodeId",
  "address",
  "nomadNodeId",
  "validityMs",
  "zone",
  "rack",
  "slowPorts",
  "prices",
  "probe",
  "unreachedNomadServer",
  "nomadDownSinceMs",
  "isDrained",
  "agentFaults",
  "clockClaims",
  "traces",
  "scanMtu",
  "stalledAtMs",
  "isTooBusy",
  "starvedSinceMs",
  "shortage",
  "unknownSender",
  "hasOverdueMessage",
  "downWorkloads",
  "leaderlessSinceMs",
  "leaderProblem",
  "newClients",
  "evictions",
  "pause",
  "notices",
  "ineligibleClients",
];

function anyFieldDiffers<R>(before: R, now: R, fields: readonly (keyof R)[]): boolean {
  return fields.some((field) => JSON.stringify(before[field]) !== JSON.stringify(now[field]));
}

/**
 * Returns true if the state has changed enough to be written early.
 *
 * A link fault that begins, changes or ends counts, and so does a new bandwidth test. A link that begins or gets its
 * first measurement counts at once while the node has fewer than eight, so that a new node publishes its links in its
 * first minute. After that it counts a minute after the last write. A link that ends does not count. Link measurements
 * and the coordinate change constantly, so they wait for the next write. A port's first test counts like a new link, so
 * that a change of peers writes both together.
 */
export const hasStateChanged: ChangeDetector<NodeState> = (before, now) =>
  hasClockStepped(before, now) ||
  ((!hasFullSetOfPeers(before) || now.issuedAtMs - before.issuedAtMs >= NEW_LINK_DELAY_MS) &&
    (hasNewLink(before, now) || hasNewPortTest(before, now))) ||
  havePortFailuresChanged(before, now) ||
  serializeOffer(before) !== serializeOffer(now) ||
  haveLinkFaultsChanged(before, now) ||
  havePeerFaultsChanged(before, now) ||
  hasNewCause(before, now) ||
  hasFaultSeverityChanged(before.links, now.links) ||
  before.bandwidthTests?.at(-1)?.id !== now.bandwidthTests?.at(-1)?.id ||
  anyFieldDiffers(before, now, STATE_FIELDS_WITHOUT_DEADBAND) ||
  serializeHandshakes(before) !== serializeHandshakes(now) ||
  serializeWorkloads(before) !== serializeWorkloads(now);

/** Returns true if another counter has risen, or a busy period has begun. Counts and rates wait for the next write. */
function hasNewCause(before: NodeState, now: NodeState): boolean {
  const written = before.counters?.causes ?? [];
  const isNew = ({ counter, device, peer }: Cause): boolean =>
    !written.some((one) => one.counter === counter && one.device === device && one.peer === peer);
  const busySinceMs = now.busyPeriods?.at(-1)?.sinceMs;
  return (
    now.counters?.causes.some(isNew) === true ||
    (busySinceMs !== undefined && busySinceMs !== before.busyPeriods?.at(-1)?.sinceMs)
  );
}

/** Returns true if the wall clock has stepped, so that peers reject the written record as future or expired. */
function hasClockStepped(before: RecordHeader, now: RecordHeader): boolean {
  const laterMs = now.issuedAtMs - before.issuedAtMs;
  return laterMs < 0 || laterMs > before.validityMs;
}

/** A host's first report counts, and so does the start or end of its fault. The figures wait for the next write. */
function serializeHandshakes({ handshakes = [] }: NodeState): string {
  return handshakes.map((report) => `${report.nodeId} ${handshakeStatusOf(report)}`).join();
}

/** `reachedPorts` matters only to later callers, so it waits for the next write. */
function serializeOffer({ portOffer }: NodeState): string {
  return JSON.stringify({ ...portOffer, reachedPorts: undefined });
}

const portKeyOf = ({ peer, address, port }: PortTest): string => `${peer} ${address} ${port}`;

function hasNewPortTest({ portTests: before = [] }: NodeState, { portTests: now = [] }: NodeState): boolean {
  const written = new Set(before.map(portKeyOf));
  return now.some((test) => !written.has(portKeyOf(test)));
}

/** Returns true if a tested port has closed or opened, or a new one fails unexpectedly. A dropped test does not count. */
function havePortFailuresChanged({ portTests: before = [] }: NodeState, { portTests: now = [] }: NodeState): boolean {
  const written = new Map(before.map((test) => [portKeyOf(test), test]));
  return now.some((test) => {
    const old = written.get(portKeyOf(test));
    return old === undefined ? test.isUnexpected : old.failure?.what !== test.failure?.what;
  });
}

/** Serializes the workloads for comparison, without their `proof` fields, which change constantly. */
function serializeWorkloads({ workloads }: NodeState): string {
  return JSON.stringify(workloads?.map((workload) => ({ ...workload, proof: undefined })));
}

/** Returns true if a current link has other open faults than before. A link that was dropped does not count. */
function haveLinkFaultsChanged({ links = [] }: NodeState, now: NodeState): boolean {
  const openFaultsOf = ({ faults = [], isUndecided }: SignedLinkReport): string =>
    faults
      .filter(({ untilMs }) => untilMs === undefined)
      .map(({ what, tcpPasses, packetBytes, isRejected, newTcpPasses }) =>
        [what, tcpPasses, packetBytes, isRejected, newTcpPasses].join(),
      )
      .concat(isUndecided ? ["undecided"] : [])
      .join();
  const before = new Map(links.map((report) => [report.peerKey, openFaultsOf(report)]));
  return (now.links ?? []).some((report) => openFaultsOf(report) !== (before.get(report.peerKey) ?? ""));
}

/** Returns true if a peer became or stopped being unresponsive, or if a link has a new interruption. */
function havePeerFaultsChanged({ otherFaults: before = [] }: NodeState, { otherFaults: now = [] }: NodeState): boolean {
  const keysOf = (faults: readonly PeerFault[], test: (fault: LinkFault) => boolean): string[] =>
    faults.filter(({ fault }) => test(fault)).map(({ peer, fault }) => `${peer} ${fault.sinceMs}`);
  const isUnresponsive = ({ what, untilMs }: LinkFault): boolean => what === "no-answer" && untilMs === undefined;
  const isInterruption = ({ what }: LinkFault): boolean => what === "interruption";
  const written = new Set(keysOf(before, isInterruption));
  return (
    keysOf(before, isUnresponsive).join() !== keysOf(now, isUnresponsive).join() ||
    keysOf(now, isInterruption).some((key) => !written.has(key))
  );
}

function hasFullSetOfPeers({ links = [] }: NodeState): boolean {
  return links.filter(({ outgoing }) => outgoing !== undefined).length >= DEFAULT_PEER_COUNT;
}

function hasNewLink(before: NodeState, now: NodeState): boolean {
  const begun = new Set(measurementKeys(before));
  return measurementKeys(now).some((each) => !begun.has(each));
}

/**
 * Returns one string for each link and for each kind of measurement that it has. A restart or a new address starts a
 * new probe session, which changes the strings.
 */
function measurementKeys({ links = [] }: NodeState): string[] {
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
