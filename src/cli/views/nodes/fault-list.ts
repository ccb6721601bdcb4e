/** The list of the last day's faults, as `cluster faults` and the page show it. schemas/cluster-faults.schema.json. */
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { Level } from "../../../beacon/diagnosis/kinds.js";
import { isInterruption } from "../../../beacon/diagnosis/past.js";
import type { MissedHost, PastFault, Verdict } from "../../../beacon/diagnosis/verdict.js";
import { findingText, troubleText } from "../../../beacon/diagnosis/wording.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { printable } from "../../terminal/printable.js";
import { endedFaults, figuresJson, sidesJson } from "./faults.js";
import { lostText, pastText, silentText } from "./verdict.js";

/** Unknown is null. */
export interface ListedFault extends Pick<Finding, "scope" | "nodes" | "links"> {
  kind: string;
  /** `info`: it never needed anybody to act. */
  level: Level | "info";
  sides: ReturnType<typeof sidesJson>;
  sinceMs: number | null;
  /** Null while it lasts. */
  untilMs: number | null;
  /** It still lasted at `untilMs`, when its links were probed last. */
  cutShort: boolean;
  figures: ReturnType<typeof figuresJson>;
  text: string;
  /** The figures of its worst link, in words. Empty if it has none. */
  worst: string;
}

/** What lasts, the worst first. Then what is over, the newest first. */
export function faultListOf(verdict: Verdict): ListedFault[] {
  const { silent, missed, findings } = verdict;
  const isMissed = ({ scope, nodes }: Finding): boolean =>
    scope === "host" && missed.some(({ node }) => node === nodes[0]);
  return [
    ...silent.map(ofSilent),
    ...missed.map(ofMissed),
    ...findings.filter((finding) => !isMissed(finding)).map(ofFinding),
    ...endedFaults(verdict).map(ofPast),
  ];
}

/** Whether the fault is one of this host or of its links. A fault of the whole cluster is one of each host. */
export function concerns({ scope, nodes }: ListedFault, node: string): boolean {
  return scope === "cluster" || nodes.includes(node);
}

const LASTING = { sides: null, untilMs: null, cutShort: false, figures: figuresJson(), worst: "" } as const;

function ofSilent(one: DependencyOutage): ListedFault {
  return {
    kind: one.source === "this-host" ? one.source : `consul-${one.reason}`,
    scope: "cluster",
    level: "bad",
    nodes: [],
    sinceMs: one.sinceMs,
    links: 0,
    text: printable(silentText(one)),
    ...LASTING,
  };
}

function ofMissed(host: MissedHost): ListedFault {
  const { node, what, cause, witnesses, silentSinceMs, sinceMs } = host;
  if (cause !== undefined) return ofFinding(cause);
  return {
    kind: what === "agent-down" || what === "sidecar-down" ? what : "no-answer",
    scope: "host",
    level: "bad",
    nodes: [node],
    sinceMs: silentSinceMs ?? sinceMs ?? null,
    links: witnesses,
    text: printable(lostText(host)),
    ...LASTING,
  };
}

function ofFinding(finding: Finding): ListedFault {
  const { kind, scope, level, nodes, sides, sinceMs = null, links, worst, shareRatio } = finding;
  return {
    kind,
    scope,
    level,
    nodes,
    sinceMs,
    links,
    text: printable(findingText(finding)),
    ...LASTING,
    sides: sidesJson(sides),
    figures: figuresJson(worst, shareRatio),
    worst: worst === undefined ? "" : worstText(worst),
  };
}

function ofPast(past: PastFault): ListedFault {
  const { kind, scope, level, nodes, sides, sinceMs, untilMs, links, shareRatio } = past;
  return {
    kind: isInterruption(past) ? "interruption" : kind,
    scope,
    level: isInterruption(past) ? "info" : level,
    nodes,
    sinceMs,
    links,
    text: printable(`${pastText(past)}.`),
    sides: sidesJson(sides),
    untilMs,
    cutShort: past.isCutShort === true,
    figures: figuresJson(isInterruption(past) ? undefined : past, shareRatio),
    worst: worstText(past),
  };
}

function worstText(worst: Parameters<typeof troubleText>[0]): string {
  return worst.kind === "no-answer" ? "" : troubleText(worst);
}
