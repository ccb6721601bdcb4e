/**
 * Builds the one list of ongoing and ended faults, and its two forms: the full one of `cluster faults` and the web UI
 * (schemas/cluster-faults.schema.json), and the short one of `cluster top` and of `verdict.faults` in every listing.
 */
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { silenceText } from "../../beacon/diagnosis/silences/words.js";
import { isInterruption, type PresentFault } from "../../beacon/diagnosis/summary/faults.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { aboutText, linkIssueText } from "../../beacon/diagnosis/wording.js";
import { faultMeasurementsJson, faultPortsJson, faultSidesJson } from "../../beacon/incidents/figures-json.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { accountsFor, relationOf, signedEndOf, endedFaultsOf } from "../../beacon/incidents/relation.js";
import { LOCATING_MS } from "../../beacon/incidents/waits.js";
import { incidentText, listedKindOf, worstText } from "../../beacon/incidents/wording.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { DependencyOutage } from "../../beacon/trust/node-view.js";
import { printable } from "../terminal/printable.js";
import { withStartOfFault } from "./fault-starts.js";
import { outageText, presentFaultText } from "./problems.js";

/** Describes one fault in the JSON output. Unknown values are null. */
export type ListedFault = ReturnType<typeof listedFault>;

/** An entry has the fields of its incident, if one is stored. */
type Entry = PresentFault & Partial<Incident>;

/**
 * Returns the ongoing faults, worst first, followed by the ended faults, newest first. The verdict decides what is
 * ongoing. Of the past, it supplies only what no stored incident accounts for.
 */
function entriesOf(verdict: ClusterHealth, stored: readonly Incident[]): Entry[] {
  const unlisted = new Set(stored.filter(({ partOf }) => partOf === undefined));
  const ongoing = verdict.faults.map((fault) => {
    const incident = [...unlisted].find((one) => isIncidentOf(fault, one));
    if (incident === undefined) return fault;
    unlisted.delete(incident);
    const { id, sinceMs, occurrences, lastSinceMs, actions } = incident;
    return { id, sinceMs, occurrences, lastSinceMs, actions, ...fault, finding: withSizeOf(incident, fault.finding) };
  });
  const signed = endedFaultsOf(verdict);
  const recorded = [...unlisted].map((incident) => {
    // The writer stores the end of an incident some seconds after the verdict shows it.
    const end = incident.untilMs === undefined ? signedEndOf(incident, signed) : undefined;
    return { ...incident, ...omitUndefined({ untilMs: end?.untilMs, isCutShort: end?.isCutShort }) };
  });
  const unrecorded = verdict.ended.filter((fault) => !stored.some((incident) => accountsFor(incident, fault)));
  const endMs = ({ untilMs }: Entry): number => untilMs ?? Number.MAX_VALUE;
  return [...ongoing, ...[...recorded, ...unrecorded].sort((a, b) => endMs(b) - endMs(a))];
}

/** A fault that began after an incident's end is listed on its own, until the writer has recorded its return. */
function isIncidentOf(fault: PresentFault, incident: Incident): boolean {
  const { untilMs = Infinity, partOf } = incident;
  return (
    partOf === undefined && (fault.finding.sinceMs ?? Infinity) <= untilMs && relationOf(fault, incident) === "same"
  );
}

/** The incident's figures apply unless the fault has changed its kind. */
function withSizeOf({ finding: { kind, worst, shareRatio } }: Incident, present: Finding): Finding {
  return kind === present.kind ? { ...present, ...omitUndefined({ worst, shareRatio }) } : present;
}

/**
 * Returns the worst link of the incident's fault, if that is worse now than the incident's worst figure. That figure
 * lags, because it is a median over two minutes, and a view then shows the present one in its place.
 */
export function presentIfWorse(incident: Incident | undefined, { faults }: ClusterHealth): LinkIssue | undefined {
  const recorded = incident?.finding.worst;
  if (incident === undefined || incident.untilMs !== undefined || recorded === undefined) return undefined;
  const present = faults.find((fault) => relationOf(fault, incident) === "same")?.finding.worst;
  const sizeOf = (issue: LinkIssue) =>
    KINDS[issue.kind].sizeOf?.({ ...issue, lossRatio: issue.oneWayLossRatio ?? issue.lossRatio }) ?? 0;
  const isWorse = present?.kind === recorded.kind && sizeOf(present) > sizeOf(recorded);
  return isWorse && linkIssueText(present) !== linkIssueText(recorded) ? present : undefined;
}

/**
 * Gives the faults of the verdict and their links the times of their incidents, so that the status line, the map and the
 * charts agree with the list. An incident has exact times only for its last occurrence.
 */
export function withIncidentTimes(verdict: ClusterHealth, stored: readonly Incident[]): ClusterHealth {
  const snap = (ms: number, toMs = Infinity): number => (Math.abs(ms - toMs) < LOCATING_MS ? toMs : ms);
  const ongoing = stored.filter(({ untilMs, partOf }) => untilMs === undefined && partOf === undefined);
  const faults = verdict.faults.map((fault) => {
    const incident = ongoing.find((one) => isIncidentOf(fault, one));
    const { finding } = fault;
    if (incident === undefined || finding.sinceMs === undefined) return fault;
    const sinceMs = snap(finding.sinceMs, incident.lastSinceMs);
    return { ...fault, occurrences: incident.occurrences, finding: { ...finding, sinceMs } };
  });
  const starts = [
    ...faults.map(({ finding }) => finding),
    ...ongoing.map(({ finding, lastSinceMs }) => ({ ...finding, sinceMs: lastSinceMs })),
  ];
  const dated = (issues: readonly LinkIssue[]) => issues.map((issue) => withStartOfFault(issue, starts));
  const ended = verdict.ended.map((fault) => {
    const incident = stored.find(
      (one) =>
        fault.untilMs > one.lastSinceMs &&
        one.partOf === undefined &&
        accountsFor(one, fault) &&
        relationOf(fault, one) === "same",
    );
    const untilMs = snap(fault.untilMs, incident?.untilMs);
    return { ...fault, sinceMs: Math.min(untilMs, snap(fault.sinceMs, incident?.lastSinceMs)), untilMs };
  });
  const { bad, degraded, silencedLinks } = verdict;
  return { ...verdict, faults, ended, bad: dated(bad), degraded: dated(degraded), silencedLinks: dated(silencedLinks) };
}

/** The outages of Consul come first. */
export function listFaults(verdict: ClusterHealth, stored: readonly Incident[] = []): ListedFault[] {
  return [...listedOutages(verdict), ...entriesOf(verdict, stored).map(listedFault)];
}

export function listedFault(entry: Entry) {
  const { finding, silence } = entry;
  const { scope, nodes, links } = finding;
  // Of a past loss, the nodes keep only their highest estimate, which can be several times the real loss.
  const isPeakEstimate = entry.id === undefined && entry.untilMs !== undefined && finding.kind === "loss";
  const worst = isPeakEstimate ? undefined : finding.worst;
  const isBrief = isInterruption(entry);
  const kind: string = isBrief ? "interruption" : listedKindOf(entry);
  return {
    kind,
    scope,
    /** The level is `info` for a brief interruption that needed no action. */
    level: isBrief ? ("info" as const) : finding.level,
    nodes,
    sinceMs: entry.sinceMs ?? finding.sinceMs ?? null,
    links,
    text: printable(incidentText(entry)),
    sides: faultSidesJson(finding.sides),
    /** The end time is null while the fault is ongoing. */
    untilMs: entry.untilMs ?? null,
    /** True if the fault was still ongoing at `untilMs`, when its links were last probed. */
    cutShort: entry.isCutShort ?? false,
    /** True if the fault's times can be a minute or two late. */
    approximate: aboutText(finding) !== "",
    figures: faultMeasurementsJson(isBrief ? undefined : worst, finding.shareRatio),
    ...faultPortsJson(finding),
    /** The incident's worst figures in words. Without an incident, they are those of the worst link. Can be empty. */
    worst: isPeakEstimate ? "" : worstText(entry),
    /** The ID is null without an incident: in a fault's first seconds, for an interruption, or without a writer. */
    id: entry.id ?? null,
    /** The fault has begun this many times, most recently at `lastSinceMs`. That time is null without an incident. */
    occurrences: entry.occurrences ?? 1,
    lastSinceMs: entry.lastSinceMs ?? null,
    silence: silence === undefined ? null : { untilMs: null, ...silence, text: printable(silenceText(silence)) },
    actions: entry.actions ?? [],
  };
}

/** One outage of Consul can fail reads and writes in different ways. The first entry names its cause. */
function listedOutages({ silent }: ClusterHealth): ListedFault[] {
  const ofConsul = silent.find(({ source }) => source !== "this-host");
  return silent.filter((outage) => outage.source === "this-host" || outage === ofConsul).map(listedOutage);
}

function listedOutage(outage: DependencyOutage): ListedFault {
  const { source, reason, sinceMs } = outage;
  return {
    ...listedFault({ finding: { kind: "no-answer", scope: "cluster", level: "bad", nodes: [], links: 0 }, sinceMs }),
    kind: source === "this-host" ? source : `consul-${reason}`,
    text: printable(outageText(outage)),
  };
}

/**
 * Returns the list in its short form, with the basic kinds. `hosts` is empty if the fault is in Consul
 * or the whole network.
 */
export function briefFaults(verdict: ClusterHealth, stored: readonly Incident[], isShown?: (entry: Entry) => boolean) {
  const outages = listedOutages(verdict);
  const entries = entriesOf(verdict, stored).filter((entry) => isShown?.(entry) ?? true);
  return [
    ...outages.map(({ kind, sinceMs, untilMs, text, id }) => ({ what: kind, hosts: [], sinceMs, untilMs, text, id })),
    ...entries.map((entry) => ({
      what: entry.lost?.what ?? KINDS[entry.finding.kind].basicKind,
      hosts: entry.finding.nodes,
      sinceMs: entry.sinceMs ?? (entry.lost && !entry.silence ? entry.lost : entry.finding).sinceMs ?? null,
      untilMs: entry.untilMs ?? null,
      text: printable(entry.untilMs === undefined ? presentFaultText(entry) : incidentText(entry)),
      id: entry.id ?? null,
    })),
  ];
}

/** Returns true if the fault involves this node or one of its links. A cluster-wide fault involves every node. */
export function involvesNode({ scope, nodes }: ListedFault, node: string): boolean {
  return scope === "cluster" || nodes.includes(node);
}
