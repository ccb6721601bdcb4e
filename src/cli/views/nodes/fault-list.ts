/**
 * Builds the list of the last 24 hours' faults for `cluster faults` and the web UI
 * (schemas/cluster-faults.schema.json).
 */
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { FaultLevel } from "../../../beacon/diagnosis/kinds.js";
import { isInterruption } from "../../../beacon/diagnosis/history/past.js";
import type { UnresponsiveHost } from "../../../beacon/diagnosis/members.js";
import type { PastFault, ClusterHealth } from "../../../beacon/diagnosis/verdict.js";
import { findingText, linkIssueText } from "../../../beacon/diagnosis/wording.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { printable } from "../../terminal/printable.js";
import { endedFaults, faultMeasurementsJson, faultSidesJson } from "./faults.js";
import { outageText, unresponsiveNodeText } from "./problems.js";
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
}

/** Returns the ongoing faults, worst first, followed by the ended faults, newest first. */
export function listFaults(verdict: ClusterHealth): ListedFault[] {
  const { silent, missed, findings } = verdict;
  const isMissed = ({ scope, nodes }: Finding): boolean =>
    scope === "host" && missed.some(({ node }) => node === nodes[0]);
  return [
    ...silent.map(faultFromOutage),
    ...missed.map(faultFromUnresponsiveNode),
    ...findings.filter((finding) => !isMissed(finding)).map(faultFromFinding),
    ...endedFaults(verdict).map(faultFromHistory),
  ];
}

/** Returns true if the fault involves this node or one of its links. A cluster-wide fault involves every node. */
export function involvesNode({ scope, nodes }: ListedFault, node: string): boolean {
  return scope === "cluster" || nodes.includes(node);
}

const ONGOING_FAULT_DEFAULTS = {
  sides: null,
  untilMs: null,
  cutShort: false,
  figures: faultMeasurementsJson(),
  worst: "",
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

function faultFromUnresponsiveNode(host: UnresponsiveHost): ListedFault {
  const { node, what, cause, witnesses, silentSinceMs, sinceMs } = host;
  if (cause !== undefined) return faultFromFinding(cause);
  return {
    kind: what === "agent-down" || what === "sidecar-down" ? what : "no-answer",
    scope: "host",
    level: "bad",
    nodes: [node],
    sinceMs: silentSinceMs ?? sinceMs ?? null,
    links: witnesses,
    text: printable(unresponsiveNodeText(host)),
    ...ONGOING_FAULT_DEFAULTS,
  };
}

function faultFromFinding(finding: Finding): ListedFault {
  const { kind, scope, level, nodes, sides, sinceMs = null, links, worst, shareRatio } = finding;
  return {
    kind,
    scope,
    level,
    nodes,
    sinceMs,
    links,
    text: printable(findingText(finding)),
    ...ONGOING_FAULT_DEFAULTS,
    sides: faultSidesJson(sides),
    figures: faultMeasurementsJson(worst, shareRatio),
    worst: worst === undefined ? "" : worstLinkText(worst),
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
  };
}

function worstLinkText(worst: Parameters<typeof linkIssueText>[0]): string {
  return worst.kind === "no-answer" ? "" : linkIssueText(worst);
}
