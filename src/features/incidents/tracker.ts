/**
 * Computes the next state of the incidents from their stored state, the faults that the diagnosis shows, and the time.
 * A writer that takes over therefore continues where the last one stopped. Pure.
 *
 *   ongoing ──the fault ends──▶ ended ──30 minutes──▶ settled ──30 days──▶ deleted
 *      ▲──────the fault returns───┘
 */
import { hash } from "node:crypto";
import { mergeCounters } from "../../beacon/diagnosis/causes/counters.js";
import { NODE_OUTAGE_SPREAD_MS } from "../../beacon/diagnosis/evidence/network.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { compareKinds, KINDS } from "../../beacon/diagnosis/kinds.js";
import { NODE_CONDITIONS, type EndedFault, type Fault } from "../../beacon/diagnosis/summary/faults.js";
import { causeWordsOf } from "../../beacon/diagnosis/wording.js";
import { type Gap, isGap } from "../../beacon/incidents/gaps.js";
import {
  type Incident,
  type IncidentAction,
  isNodeOutage,
  isSettled,
  RETURN_WINDOW_MS,
} from "../../beacon/incidents/incident.js";
import { accountsFor, relationOf, signedEndOf } from "../../beacon/incidents/relation.js";
import { withoutQuietTime } from "../../beacon/incidents/outbox.js";
import { HISTORY_FINAL_AFTER_MS, LOCATING_MS } from "../../beacon/incidents/waits.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { isMove } from "../steering/ledger.js";
import { hasRoomFor, hasRoomForEnded, keptOf } from "./limits.js";
import type { FaultStatus } from "./locating.js";

export interface Observation {
  /** An incident begins or ends only if this observation and the one before it agree. The worst fault comes first. */
  present: readonly Fault[];
  previous: readonly Fault[];
  /** These faults are from the nodes' signed history, oldest first. */
  ended: readonly EndedFault[];
  /** The last time in which no faults were recorded. */
  gap?: Gap | undefined;
  /** Returns whether the node's links are still diagnosed. If they are not, the end of its fault is no recovery. */
  isMeasured: (node: string) => boolean;
  /** Returns whether the node is a live member. For a server, which may have no links, that is the recovery. */
  isMember?: (node: string) => boolean;
  /** Returns whether the same machine is alive in Consul's gossip pool, with or without its sidecar. */
  hasRejoined?: (node: string) => boolean;
  /** Returns true for a new fault that may soon turn out to be a wider place's, or only the restart of an agent. */
  isBeingLocated: (fault: Fault) => boolean;
  /** Returns whether the links at the incident's place still have its fault. */
  statusOf?: (incident: Incident) => FaultStatus;
  /** Returns the time of the first good probe after the incident's fault, if its links have signed that. */
  endOf?: (incident: Incident) => number | undefined;
  /** Gets each fault for which the limits leave no room. */
  onLeftOut?: (fault: Fault | EndedFault) => void;
  actions: readonly IncidentAction[];
}

const MAX_ACTIONS = 6;

/** Returns the incidents to keep. A settled incident is returned as the same object. */
export function trackIncidents(stored: readonly Incident[], observation: Observation, nowMs: number): Incident[] {
  const round = new Round(stored, observation, nowMs);
  const { present, ended, gap } = observation;
  const unmatched = present.filter((fault) => !round.continueSame(fault));
  for (const fault of unmatched) if (!round.continueRelated(fault)) round.open(fault);
  round.endTheRest();
  for (const fault of ended) round.addIfMissed(fault);
  if (gap !== undefined && !isSettled(gap, nowMs)) round.addGap(gap);
  return keptOf(round.incidents(), nowMs);
}

class Round {
  readonly #settled: Incident[];
  readonly #open: Map<string, Incident>;
  /** A present fault has continued each of these incidents in this round. */
  readonly #continued = new Set<string>();

  constructor(
    stored: readonly Incident[],
    private readonly observation: Observation,
    private readonly nowMs: number,
  ) {
    const oldestFirst = stored.toSorted((a, b) => a.sinceMs - b.sinceMs || a.id.localeCompare(b.id));
    this.#settled = oldestFirst.filter((one) => isSettled(one, nowMs));
    this.#open = new Map(oldestFirst.filter((one) => !isSettled(one, nowMs)).map((one) => [one.id, one]));
  }

  incidents(): Incident[] {
    return [...this.#settled, ...[...this.#open.values()].map((one) => withActions(one, this.observation.actions))];
  }

  /** Continues the incident at the fault's own place. Returns false if there is none, or the fault must be located. */
  continueSame(fault: Fault): boolean {
    const incident = this.#atPlaceOf(fault);
    if (incident === undefined || hasLinkTurnedBad(incident, fault)) return false;
    this.#continue(incident, fault);
    return true;
  }

  /** Continues an incident whose place the diagnosis has just widened or narrowed. Returns false if there is none. */
  continueRelated(fault: Fault): boolean {
    const { sinceMs = this.nowMs } = fault.finding;
    const parts = this.#related(fault, "wider").filter(
      (one) => this.#isFree(one) && isOngoing(one) && Math.abs(one.sinceMs - sinceMs) < locatingMsOf(fault),
    );
    // After a boot, Consul calls nodes healthy before their sidecars run. Their dead links then look like a boundary,
    // which is still their outage, and must not page again.
    const booting = fault.finding.scope === "boundary" ? parts.filter(wasDown) : [];
    for (const outage of booting) this.#put(outage, true);
    if (booting.length > 0) return true;
    const [part] = parts;
    if (part !== undefined) {
      if (this.#isSteady(fault)) this.#continue({ ...part, finding: fault.finding }, fault);
      return true;
    }
    // The stored list of a large boundary's nodes is cut short, so its links are also recognized by their start.
    const beganWith = (one: Incident): boolean => isOngoing(one) && Math.abs(one.lastSinceMs - sinceMs) < LOCATING_MS;
    const isLink = fault.finding.scope === "link";
    if (isLink && this.#open.values().some((one) => beganWith(one) && this.#isSplitInto(one, fault))) return true;
    // The ongoing incidents come first. One that no fault continues would end.
    const wholes = this.#related(fault, "narrower").sort((a, b) => Number(isOngoing(b)) - Number(isOngoing(a)));
    return wholes.some((whole) => {
      // The return of a node's fault shows on one link first, so that link waits for the diagnosis.
      if (!isOngoing(whole)) return whole.finding.scope === "host" && this.nowMs - sinceMs < LOCATING_MS / 2;
      if (this.#isSplitInto(whole, fault)) return true;
      const { narrowedAtMs = this.nowMs } = whole;
      const isHeld = this.#continued.has(whole.id) ? whole.narrowedAtMs !== undefined : whole.partOf === undefined;
      if (!isHeld || this.nowMs - narrowedAtMs >= LOCATING_MS) return false;
      this.#put({ ...whole, narrowedAtMs }, true);
      return true;
    });
  }

  open(fault: Fault): void {
    const sinceMs = Math.min(fault.finding.sinceMs ?? this.nowMs, this.nowMs);
    if (!this.#isSteady(fault) || this.observation.isBeingLocated(fault) || this.#awaitsNodeFinding(fault)) return;
    const earlier = this.#atPlaceOf(fault);
    if (earlier !== undefined && hasLinkTurnedBad(earlier, fault)) this.#continue(earlier, fault);
    else if (hasRoomFor(fault, [...this.#open.values()])) this.#put(this.#create(fault, sinceMs), true);
    else this.observation.onLeftOut?.(fault);
  }

  /**
   * Ends the incidents that no fault has continued. Another finding can take a fault's place in the diagnosis, so the
   * incident's own links decide. If they cannot, it lasts as long as a wider fault does.
   */
  endTheRest(): void {
    const { present, previous, statusOf } = this.observation;
    const observed = [...present, ...previous];
    const rest = [...this.#open.values()].filter((one) => isOngoing(one) && !this.#continued.has(one.id));
    for (const incident of rest) {
      const isShown = (relation: "same" | "wider") => observed.some((one) => relationOf(one, incident) === relation);
      const whole = this.#related(incident, "narrower").find(({ id }) => this.#continued.has(id));
      const status = statusOf?.(incident) ?? "unknown";
      if (status === "ended" || (status === "unknown" && !isShown("wider"))) {
        if (!isShown("same")) this.#put(this.#ended(incident));
      } else if (whole !== undefined && Math.abs(whole.lastSinceMs - incident.sinceMs) < locatingMsOf(whole))
        this.#put({ ...incident, partOf: whole.id });
    }
  }

  /** Records a fault that came and went while no writer ran, as during an outage of Consul. */
  addIfMissed(fault: EndedFault): void {
    const { sinceMs, untilMs } = fault;
    const isAccounted = (incident: Incident): boolean => accountsFor(incident, fault);
    if (this.nowMs - untilMs < HISTORY_FINAL_AFTER_MS) return;
    if (this.#open.values().some(isAccounted) || this.#settled.some(isAccounted)) return;
    const end = omitUndefined({ untilMs, isCutShort: fault.isCutShort });
    const earlier = this.#related(fault, "same").find(
      (one) =>
        one.partOf === undefined &&
        one.untilMs !== undefined &&
        isWithin(sinceMs - one.untilMs, RETURN_WINDOW_MS) &&
        !areStallAndDelay(one, fault),
    );
    const lastDay = [...this.#settled, ...this.#open.values()].filter(
      (one) => this.nowMs - (one.untilMs ?? this.nowMs) <= DAY_MS,
    );
    if (earlier !== undefined) this.#put({ ...withWorst(returned(earlier, sinceMs), fault), ...end });
    else if (hasRoomForEnded(fault, lastDay)) this.#put({ ...this.#create(fault, sinceMs), ...end });
    else this.observation.onLeftOut?.(fault);
  }

  /** A gap causes no message. The sender has told of Consul's outage while it lasted. */
  addGap(gap: Gap): void {
    const { sinceMs, untilMs } = gap;
    if (this.#open.values().some((one) => isGap(one.finding) && one.sinceMs === sinceMs)) return;
    this.#put({ ...this.#create(gap, sinceMs), untilMs, told: { status: "resolved", sent: 0, due: [] } });
  }

  #continue(incident: Incident, fault: Fault): void {
    const { kind, level, hint, sinceMs = this.nowMs } = fault.finding;
    if (!isOngoing(incident) && !this.#isSteady(fault)) return;
    // Two faults of one family can show at one place. The worse one sets the level.
    if (this.#continued.has(incident.id) && !hasLinkTurnedBad(incident, fault))
      return this.#put(withWorst(incident, fault));
    // A link counts as flapping between its outages, so each new outage is a return.
    const before = this.observation.previous.find((one) => relationOf(one, fault) === "same");
    const isNewOutage = kind === "no-answer" && before?.finding.kind === "flapping";
    const { untilMs = incident.lastSinceMs } = incident;
    const atMs = Math.min(sinceMs > untilMs ? sinceMs : Infinity, this.nowMs);
    const {
      narrowedAtMs: _,
      silence: __,
      ...rest
    } = isOngoing(incident) && !isNewOutage ? withEarliestStart(incident, sinceMs) : returned(incident, atMs);
    // A closed group that returns can have other nodes.
    const finding = !isOngoing(incident) && hint?.type === "group" ? { ...rest.finding, hint } : rest.finding;
    const continued = withWorst({ ...rest, finding, level, ...circumstancesOf(fault) }, fault);
    this.#put(withInterruptions(withTraces(continued, [fault, incident]), fault), true);
  }

  #ended(incident: Incident): Incident {
    const { narrowedAtMs = this.nowMs, ...rest } = incident;
    const { kind, scope, nodes } = incident.finding;
    const { ended, isMeasured, isMember = isMeasured } = this.observation;
    const isBack = nodes.every((node) => this.#isBack(node, incident));
    const signedEnd = signedEndOf(incident, ended);
    // Peers give up on a dead node after some minutes. If it has returned since, that was not the end of its outage.
    const signed = signedEnd?.isCutShort && isBack && incident.condition !== undefined ? undefined : signedEnd;
    // A port's finding also ends if the port stays closed, but can no longer be told from a policy.
    const isStillClosed = kind === "workload-ports" && this.observation.statusOf?.(incident) === "unknown";
    const isUnmeasured = isStillClosed || ((scope === "host" || scope === "link") && !isBack);
    const endMs = this.observation.endOf?.(incident) ?? signed?.untilMs ?? Infinity;
    const untilMs = Math.max(incident.lastSinceMs, Math.min(endMs, narrowedAtMs));
    const isCutShort = isUnmeasured ? true : signed?.isCutShort;
    const hasLeft = incident.condition !== undefined && !nodes.some(isMember);
    const told = hasLeft ? rest.told && withoutQuietTime(rest.told) : undefined;
    return withInterruptions({ ...rest, untilMs, ...omitUndefined({ isCutShort, told }) }, signed);
  }

  #isBack(node: string, { finding, condition }: Incident): boolean {
    const { isMeasured, isMember = isMeasured, hasRejoined = isMeasured } = this.observation;
    if (finding.hint?.type === "quorum") return isMember(node);
    // Nomad replaces the sidecar of a client that it had lost, so the node is back before it is measured again.
    return isMeasured(node) || ((condition === "down" || condition === "cut-off") && hasRejoined(node));
  }

  #create(fault: Fault, sinceMs: number): Incident {
    const { finding, condition } = fault;
    const isTaken = (id: string): boolean => this.#open.has(id) || this.#settled.some((one) => one.id === id);
    let id = idOf(finding, sinceMs, 0);
    for (let attempt = 1; isTaken(id); attempt += 1) id = idOf(finding, sinceMs, attempt);
    const { level } = finding;
    return omitUndefined({
      id,
      finding,
      condition,
      level,
      sinceMs,
      occurrences: 1,
      lastSinceMs: sinceMs,
      ...circumstancesOf(fault),
      actions: [],
    });
  }

  #atPlaceOf(fault: Fault): Incident | undefined {
    const same = this.#related(fault, "same").filter(({ partOf }) => partOf === undefined);
    return (
      same.find(isOngoing) ?? same.findLast((one) => !isPortClosedAfter(one, fault) && !areStallAndDelay(one, fault))
    );
  }

  #related(fault: Fault, relation: ReturnType<typeof relationOf>): Incident[] {
    return [...this.#open.values()].filter((incident) => relationOf(fault, incident) === relation);
  }

  #isSteady(fault: Fault): boolean {
    return this.observation.previous.some((before) => relationOf(fault, before) !== undefined);
  }

  /** The links of a bad node are reported one by one. Only the first opens an incident, which the node takes over. */
  #awaitsNodeFinding(fault: Fault): boolean {
    const { scope, nodes, level } = fault.finding;
    if (scope !== "link") return false;
    const isFirstLink = (one: Incident): boolean =>
      isOngoing(one) &&
      one.finding.scope === "link" &&
      one.silence === undefined &&
      (one.level === "bad" || level !== "bad") &&
      this.nowMs - one.sinceMs < LOCATING_MS &&
      nodes.some(
        (node) => relationOf(one, { finding: { ...fault.finding, scope: "host", nodes: [node] } }) === "narrower",
      );
    return this.#open.values().some(isFirstLink);
  }

  /** On overloaded nodes, the diagnosis can list the parts of a boundary whose links all still have its fault. */
  #isSplitInto(whole: Incident, part: Fault): boolean {
    const { scope, kind } = whole.finding;
    const isAlike = scope === "boundary" && kind === part.finding.kind && whole.level === part.finding.level;
    return isAlike && !this.#continued.has(whole.id) && this.observation.statusOf?.(whole) === "ongoing";
  }

  #isFree({ id, partOf }: Incident): boolean {
    return partOf === undefined && !this.#continued.has(id);
  }

  #put(incident: Incident, isContinued = false): void {
    this.#open.set(incident.id, incident);
    if (isContinued) this.#continued.add(incident.id);
  }
}

/**
 * Derives the ID from the place, the kind and the half hour of the beginning. If a writer dies before it has stored an
 * incident, the next one thus arrives at the same ID.
 */
function idOf({ kind, scope, nodes, sides }: Finding, sinceMs: number, attempt: number): string {
  const place = sides?.[0].label ?? (sides?.[0].nodes ?? nodes).toSorted();
  return hash("sha256", JSON.stringify([kind, scope, place, Math.floor(sinceMs / RETURN_WINDOW_MS), attempt])).slice(
    0,
    8,
  );
}

function circumstancesOf({ silence, lostZone, service }: Fault) {
  return omitUndefined({ silence, lostZone, service });
}

function isOngoing({ untilMs }: Incident): boolean {
  return untilMs === undefined;
}

function wasDown({ condition, lostZone }: Incident): boolean {
  return condition === "down" || lostZone !== undefined;
}

/** A node's fault can show first on a link whose own incident is mild or over. That link waits like any other. */
function hasLinkTurnedBad(incident: Incident, { finding }: Fault): boolean {
  return finding.scope === "link" && finding.level === "bad" && (incident.level !== "bad" || !isOngoing(incident));
}

/** A port that is closed after a node's outage has another cure, so it is no return of that outage. */
function isPortClosedAfter({ condition, untilMs = Infinity }: Incident, { finding }: Fault): boolean {
  return condition !== undefined && finding.kind === "probe-port" && (finding.sinceMs ?? 0) > untilMs;
}

/** A link's delay and a stall of one of its nodes have different causes, so neither is a return of the other. */
function areStallAndDelay({ finding: a }: Fault, { finding: b }: Fault): boolean {
  const areSlow = [a, b].every(({ scope, kind }) => scope === "link" && KINDS[kind].basicKind === "slow");
  return areSlow && (a.kind === "host-stalled") !== (b.kind === "host-stalled");
}

/** Only a stall that began with a link's fault can be its cause. */
function isLaterStall({ finding, sinceMs }: Incident, { finding: stall }: Fault): boolean {
  const isLater = (stall.sinceMs ?? sinceMs) - sinceMs > LOCATING_MS;
  return isLater && finding.scope === "link" && stall.kind === "host-stalled" && finding.kind !== stall.kind;
}

function isWithin(ms: number, limitMs: number): boolean {
  return ms >= 0 && ms <= limitMs;
}

/**
 * The first link to confirm a fault need not have had its first bad probe. The start stays within its day, because the
 * incident's key in Consul has the date.
 */
function withEarliestStart(incident: Incident, sinceMs: number): Incident {
  const isSameDay = Math.floor(sinceMs / DAY_MS) === Math.floor(incident.sinceMs / DAY_MS);
  const isEarlier = incident.occurrences === 1 && isWithin(incident.sinceMs - sinceMs, LOCATING_MS);
  return isEarlier && isSameDay ? { ...incident, sinceMs, lastSinceMs: sinceMs } : incident;
}

function returned(incident: Incident, atMs: number): Incident {
  const { untilMs: _, isCutShort: __, lostZone: ___, ...ongoing } = incident;
  return { ...ongoing, occurrences: incident.occurrences + 1, lastSinceMs: atMs };
}

function withWorst(incident: Incident, fault: Fault): Incident {
  const { finding, condition } = isWorse(fault, incident) && !isLaterStall(incident, fault) ? fault : incident;
  // The last links of a short loss must not pass for all that had it.
  const links = incident.finding.worst?.isEarly ? Math.max(incident.finding.links, finding.links) : finding.links;
  // A counter can rise after the fault has had its worst values.
  const counters = mergeCounters(incident.finding.counters, fault.finding.counters);
  const hint = updatedHint(incident.finding, fault.finding, finding);
  return {
    ...incident,
    finding: { ...finding, links, ...(counters.length > 0 && { counters }), ...(hint && { hint }) },
    ...omitUndefined({ condition }),
  };
}

function updatedHint({ hint: before }: Finding, now: Finding, worst: Finding): Finding["hint"] {
  // A lack of CPU does not explain a delay of the network.
  if (now.kind === "too-busy" && worst.kind !== now.kind) return undefined;
  // Like other figures, the longest wait is kept.
  if (now.hint?.type === "starved" && before?.type === "starved" && before.p95Us > now.hint.p95Us) return before;
  // The nodes of a closed group report its end one by one.
  if (before?.type === "group" && now.hint?.type === "group" && before.size > now.hint.size) return before;
  // An agent's warnings name the cause a minute after the fault has begun, and more servers can fail.
  return causeWordsOf(now) !== undefined || now.hint?.type === "quorum" ? now.hint : undefined;
}

/** The ends of a flapping link count each interruption, also one that was too short or too late for two rounds. */
function withInterruptions(incident: Incident, fault: Fault | undefined): Incident {
  const count = fault?.finding.worst?.interruptions;
  if (fault === undefined || count === undefined) return incident;
  return incident.finding.kind === "no-answer"
    ? { ...incident, occurrences: Math.max(incident.occurrences, count) }
    : withWorst(incident, fault);
}

/** Traces arrive later than their fault and end before it, so the incident keeps the most that it has seen. */
function withTraces(incident: Incident, sources: readonly [now: Fault, before: Fault]): Incident {
  const [now = [], before = []] = sources.map(({ finding }) => finding.traces);
  const traces = now.length > before.length ? now : before;
  return traces.length === 0 ? incident : { ...incident, finding: { ...incident.finding, traces } };
}

/** What Consul knows about a node outranks what its links show. An early figure of loss gives way to any other. */
function isWorse(a: Fault, b: Fault): boolean {
  const rank = ({ condition }: Fault): number =>
    condition === undefined ? NODE_CONDITIONS.length : NODE_CONDITIONS.indexOf(condition);
  const [one, other] = [a.finding.worst, b.finding.worst];
  const order =
    rank(a) - rank(b) ||
    compareKinds(a.finding, b.finding) ||
    (other?.isEarly ? -1 : one?.isEarly ? 1 : 0) ||
    (one?.packetBytes ?? 0) - (other?.packetBytes ?? 0) ||
    sizeOf(other) - sizeOf(one) ||
    b.finding.links - a.finding.links;
  return order < 0;
}

function sizeOf(worst: Finding["worst"]): number {
  if (worst === undefined) return 0;
  return KINDS[worst.kind].sizeOf?.(worst) ?? worst.interruptions ?? worst.shareRatio ?? worst.rttUs ?? 0;
}

/** Adds the actions on the incident's node. Its eligibility returns only some minutes after the fault has ended. */
function withActions(incident: Incident, actions: readonly IncidentAction[]): Incident {
  const { finding, sinceMs, untilMs = Infinity } = incident;
  if (finding.scope !== "host" || finding.level !== "bad" || finding.kind === "workload-ports") return incident;
  const lastMs = incident.actions.at(-1)?.atMs ?? sinceMs - 1;
  const added = actions.filter(
    ({ node, atMs, what }) => node === finding.nodes[0] && atMs > lastMs && (atMs <= untilMs || what === "eligible"),
  );
  // The ledger completes a move once its replacement has landed or failed. No two moves begin at the same time.
  const known = incident.actions.map(
    (old) =>
      actions.find((one) => isMove(one) && one.what === old.what && one.node === old.node && one.atMs === old.atMs) ??
      old,
  );
  // The first action is kept, because it says when the node was taken out.
  const all = [...known, ...added];
  return { ...incident, actions: [...all.slice(0, 1), ...all.slice(1).slice(1 - MAX_ACTIONS)] };
}

function locatingMsOf(fault: Fault): number {
  return isNodeOutage(fault) ? NODE_OUTAGE_SPREAD_MS : LOCATING_MS;
}
