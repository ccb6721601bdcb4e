/**
 * Builds the list of faults for `cluster faults` and the web UI
 * (schemas/cluster-faults.schema.json).
 */
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { FaultLevel } from "../../../beacon/diagnosis/kinds.js";
import { isInterruption } from "../../../beacon/diagnosis/history/past.js";
import { silenceText } from "../../../beacon/diagnosis/silences/words.js";
import type { PastFault, ClusterHealth } from "../../../beacon/diagnosis/verdict.js";
import { linkIssueText } from "../../../beacon/diagnosis/wording.js";
import { faultMeasurementsJson, faultSidesJson } from "../../../beacon/incidents/figures-json.js";
import { type Incident, isSettled } from "../../../beacon/incidents/incident.js";
import { endedFaultOf, endedFaultsOf, type Fault, presentFaultsOf } from "../../../beacon/incidents/observed.js";
import { accountsFor, relationOf, signedEndOf } from "../../../beacon/incidents/relation.js";
import { faultText, incidentText, listedKindOf } from "../../../beacon/incidents/wording.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { printable } from "../../terminal/printable.js";
import { endedFaults } from "./faults.js";
import { outageText } from "./problems.js";
import { endedFaultText } from "./status-line.js";

/** Describes one fault in the JSON output. Unknown values are null. */
export interface ListedFault extends Pick<Finding, "scope" | "nodes" | "links"> {
  kind: string;
  /** The level is `info` for a brief interruption that needed no action. */
  level: FaultLevel | "info";
  sides: ReturnType<typeof faultSidesJson>;
  sinceMs: number | null;
  /** The end time is null while the fault is ongoing. */
  untilMs: number | null;
  /** The field is true if the fault was still ongoing at `untilMs`, when its links were last probed. */
  cutShort: boolean;
  figures: ReturnType<typeof faultMeasurementsJson>;
  text: string;
  /** Describes the measurements of the fault's worst link in words. It is empty if there are none. */
  worst: string;
  /** The ID is null if no incident is stored: in a fault's first seconds, for an interruption, or without a writer. */
  id: string | null;
  /** The fault has begun this many times, most recently at `lastSinceMs`. That time is null without an incident. */
  occurrences: number;
  lastSinceMs: number | null;
  silence: (Omit<NonNullable<Incident["silence"]>, "untilMs"> & { untilMs: number | null; text: string }) | null;
  actions: Incident["actions"];
}

/**
 * Returns the ongoing faults, worst first, followed by the ended faults, newest first. The verdict decides what is
 * ongoing. Of the past, it supplies only what no stored incident accounts for.
 */
export function listFaults(verdict: ClusterHealth, stored: readonly Incident[] = []): ListedFault[] {
  const unlisted = new Set(stored.filter(({ partOf }) => partOf === undefined));
  const ongoing = presentFaultsOf(verdict).map((fault) => {
    const incident = [...unlisted].find(
      (one) => !isSettled(one, fault.finding.sinceMs ?? Date.now()) && relationOf(fault, one) === "same",
    );
    if (incident !== undefined) unlisted.delete(incident);
    return ongoingFault(fault, incident);
  });
  const signed = endedFaultsOf(verdict);
  const recorded = [...unlisted].map((incident) => {
    // The writer stores the end of an incident some seconds after the verdict shows it.
    const end = incident.untilMs === undefined ? signedEndOf(incident, signed) : undefined;
    return faultFromIncident({
      ...incident,
      ...(end && omitUndefined({ untilMs: end.untilMs, isCutShort: end.isCutShort })),
    });
  });
  const unrecorded = endedFaults(verdict).filter((past) => {
    const fault = endedFaultOf(past);
    return !stored.some((incident) => accountsFor(incident, fault));
  });
  const endMs = ({ untilMs }: ListedFault): number => untilMs ?? Number.MAX_VALUE;
  return [
    ...verdict.silent.map(faultFromOutage),
    ...ongoing,
    ...[...recorded, ...unrecorded.map(faultFromHistory)].sort((a, b) => endMs(b) - endMs(a)),
  ];
}

/** Returns the row of a stored incident, with the worst figures that it has had. */
export function faultFromIncident(incident: Incident): ListedFault {
  const { sinceMs, untilMs = null, isCutShort = false } = incident;
  const text = printable(incidentText(incident));
  return { ...ongoingFault(incident, incident), sinceMs, untilMs, cutShort: isCutShort, text };
}

/** Returns true if the fault involves this node or one of its links. A cluster-wide fault involves every node. */
export function involvesNode({ scope, nodes }: ListedFault, node: string): boolean {
  return scope === "cluster" || nodes.includes(node);
}

const UNRECORDED = { id: null, occurrences: 1, lastSinceMs: null, silence: null, actions: [] } as const;

const ONGOING_FAULT_DEFAULTS = {
  sides: null,
  untilMs: null,
  cutShort: false,
  figures: faultMeasurementsJson(),
  worst: "",
  ...UNRECORDED,
} as const;

function faultFromOutage(one: DependencyOutage): ListedFault {
  return {
    kind: one.source === "this-host" ? one.source : `consul-${one.reason}`,
    scope: "cluster",
    level: "bad",
    nodes: [],
    sinceMs: one.sinceMs,
    links: 0,
    text: printable(outageText(one)),
    ...ONGOING_FAULT_DEFAULTS,
  };
}

function ongoingFault(fault: Fault, incident: Incident | undefined): ListedFault {
  const { finding, silence } = fault;
  const { scope, level, nodes, sides, sinceMs = null, links, worst, shareRatio } = finding;
  return {
    kind: listedKindOf(fault),
    scope,
    level,
    nodes,
    sinceMs: incident?.sinceMs ?? sinceMs,
    links,
    text: printable(faultText(fault)),
    ...ONGOING_FAULT_DEFAULTS,
    sides: faultSidesJson(sides),
    figures: faultMeasurementsJson(worst, shareRatio),
    worst: worst === undefined ? "" : worstLinkText(worst),
    silence: silence === undefined ? null : { untilMs: null, ...silence, text: printable(silenceText(silence)) },
    ...(incident && {
      id: incident.id,
      occurrences: incident.occurrences,
      lastSinceMs: incident.lastSinceMs,
      actions: incident.actions,
    }),
  };
}

function faultFromHistory(past: PastFault): ListedFault {
  const { kind, scope, level, nodes, sides, sinceMs, untilMs, links, shareRatio } = past;
  return {
    kind: isInterruption(past) ? "interruption" : kind,
    scope,
    level: isInterruption(past) ? "info" : level,
    nodes,
    sinceMs,
    links,
    text: printable(`${endedFaultText(past)}.`),
    sides: faultSidesJson(sides),
    untilMs,
    cutShort: past.isCutShort === true,
    figures: faultMeasurementsJson(isInterruption(past) ? undefined : past, shareRatio),
    worst: worstLinkText(past),
    ...UNRECORDED,
  };
}

function worstLinkText(worst: Parameters<typeof linkIssueText>[0]): string {
  return worst.kind === "no-answer" ? "" : linkIssueText(worst);
}
