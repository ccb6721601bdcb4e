/** Computes the STATE column of node tables: "good", or what is wrong. It agrees with the verdict above the table. */
import { isAboutClock } from "../../beacon/diagnosis/causes/clocks.js";
import { shortageLabel } from "../../beacon/diagnosis/causes/shortages.js";
import { endsOf, type LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { portsLabel } from "../../beacon/diagnosis/reach/words.js";
import type { PresentFault } from "../../beacon/diagnosis/summary/faults.js";
import { drainStateOf } from "../../beacon/diagnosis/summary/watchdog-reports.js";
import { type ClusterHealth, type CurrentHealth, currentHealthOf } from "../../beacon/diagnosis/verdict.js";
import { isCurrent, isRejected, isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { KINDS } from "../../beacon/diagnosis/kinds.js";
import { type Column, GREY, type TableOptions } from "../terminal/columns.js";
import { nodeDisplayValues } from "../terminal/figures.js";
import { formatDuration, pluralize } from "../terminal/format-values.js";
import { shortFaultText, trustText } from "../faults/outages.js";

export interface NodeTableOptions extends TableOptions {
  /** The verdict should cover the whole cluster. By default it is computed from the displayed nodes only. */
  verdict?: ClusterHealth;
  /** Nodes of several datacenters have no common verdict, so the caller gives the state of each. */
  states?: readonly (StateText | undefined)[] | undefined;
}

export interface StateText {
  text: string;
  tone: "good" | "wait" | "degraded" | "bad" | "silenced" | "neutral";
}

const COLORS: Record<StateText["tone"], number> = {
  good: 32,
  wait: 33,
  degraded: 33,
  bad: 31,
  silenced: GREY,
  neutral: GREY,
};

export const STATE_COLUMN: Column<{ state: StateText | undefined }> = {
  cell: ({ state }) => state?.text,
  isLeftAligned: true,
  shrinkOrder: 2,
  color: (_, { state }) => state && COLORS[state.tone],
};

/** Returns one state per node, in the order of `nodes`. */
export function nodeStates(
  nodes: readonly NodeView[],
  nowMs: number,
  verdict: CurrentHealth = currentHealthOf({ nodes, silent: [], nowMs }),
): StateText[] {
  const { faults, bad, degraded, silencedLinks } = verdict;
  const active = faults.filter(({ silence }) => silence === undefined);
  const blamed = worstByNode(active.filter(({ finding }) => finding.worst !== undefined));
  // These findings are about a node itself, and explain none of its links.
  const ownFaults = worstByNode(active.filter(({ finding, condition }) => !condition && finding.worst === undefined));
  const silenced = worstByNode(faults.filter(({ silence }) => silence !== undefined));
  const unexplainedLinks = [...bad, ...degraded].filter((link) => !endsOf(link).some((end) => blamed.has(end)));
  const unexplainedSilencedLinks = silencedLinks.filter((link) => !endsOf(link).some((end) => silenced.has(end)));
  return nodes.map((view) => {
    const isOwn = (link: LinkIssue): boolean => endsOf(link).includes(view.name);
    const node: NodeFacts = {
      view,
      finding: (blamed.get(view.name) ?? ownFaults.get(view.name))?.finding,
      silenced: silenced.get(view.name),
      faultyLinks: unexplainedLinks.filter(isOwn),
      silencedLinks: unexplainedSilencedLinks.filter(isOwn),
    };
    return (
      watchedHostState(node, verdict, nowMs) ??
      noSidecarState(node, verdict, nowMs) ??
      untrustedState(node, nowMs) ??
      maintenanceState(node) ??
      silencedState(node, nowMs) ??
      faultState(node, nowMs) ??
      linksState(node) ??
      stateWithoutFault(node, verdict)
    );
  });
}

/** What the verdict says about one node. */
interface NodeFacts {
  view: NodeView;
  /** The worst finding that is not silenced. */
  finding: PresentFault["finding"] | undefined;
  /** The worst fault that is silenced. */
  silenced: PresentFault | undefined;
  /** The links for which neither end is blamed, worst first. */
  faultyLinks: readonly LinkIssue[];
  silencedLinks: readonly LinkIssue[];
}

/** The faults must be sorted worst first. */
function worstByNode(faults: readonly PresentFault[]) {
  return new Map(faults.toReversed().map((fault) => [fault.node, fault]));
}

function watchedHostState(node: NodeFacts, { watchedHosts }: CurrentHealth, nowMs: number): StateText | undefined {
  const host = watchedHosts?.find((one) => one.node === node.view.name);
  if (host === undefined) return undefined;
  const text = host.isMeasured ? "watched" : "not measured";
  return silencedState(node, nowMs) ?? faultState(node, nowMs) ?? { text, tone: "neutral" };
}

/** A dedicated server or an excluded client needs no sidecar. The watchdog names the clients that should have one. */
function noSidecarState({ view }: NodeFacts, verdict: CurrentHealth, nowMs: number): StateText | undefined {
  if (view.trust !== "no-sidecar" || view.fault !== undefined) return undefined;
  const { evictions = [], newClients } = verdict;
  const needsSidecar = [...evictions, newClients].some((clients) => clients?.first.includes(view.name));
  return { text: drainStateOf(view.name, verdict) ?? trustText(view, nowMs), tone: needsSidecar ? "wait" : "neutral" };
}

function untrustedState({ view, finding, silenced }: NodeFacts, nowMs: number): StateText | undefined {
  // The fault through which a record has expired says more than the expiry.
  const isExpiredByFault = view.trust === "expired" && (finding !== undefined || silenced !== undefined);
  if (isTrusted(view.trust) || isExpiredByFault || (finding !== undefined && isAboutClock(finding))) return undefined;
  return { text: trustText(view, nowMs), tone: isRejected(view.trust) ? "bad" : "wait" };
}

function maintenanceState({ view }: NodeFacts): StateText | undefined {
  return view.fault?.isMaintenance === true ? { text: "maintenance", tone: "wait" } : undefined;
}

/** A silenced fault must not hide one that is not silenced. The links of a node that is down are no further fault. */
function silencedState({ view, finding, silenced, faultyLinks }: NodeFacts, nowMs: number): StateText | undefined {
  if (silenced?.silence === undefined || finding !== undefined) return undefined;
  const isDown = silenced.lost !== undefined;
  if (!isDown && faultyLinks.length > 0) return undefined;
  const outage = isDown ? shortFaultText(view, nowMs) : undefined;
  return { text: `${outage ?? shortText(silenced.finding)}, ${silenced.silence.mode}`, tone: "silenced" };
}

function faultState({ view, finding }: NodeFacts, nowMs: number): StateText | undefined {
  const outage = shortFaultText(view, nowMs);
  // An outage's text, such as "sidecar down", is more exact than "no answer".
  const findingSaysMore = finding !== undefined && finding.kind !== "no-answer";
  if (outage !== undefined && !findingSaysMore) return { text: outage, tone: isCurrent(view) ? "wait" : "bad" };
  if (finding === undefined) return undefined;
  const since = finding.sinceMs === undefined ? "" : ` ${formatDuration(nowMs - finding.sinceMs)}`;
  return { text: `${shortText(finding)}${since}`, tone: finding.level };
}

function shortText(finding: PresentFault["finding"]): string {
  if (finding.hint?.type === "nomad-client") return "Nomad is down";
  if (finding.hint?.type === "shortage") return shortageLabel(finding.hint.cause);
  if (finding.hint?.type === "ports") return portsLabel(finding.hint);
  return isAboutClock(finding) ? "wrong clock" : KINDS[finding.kind].words.short;
}

function linksState({ faultyLinks, silencedLinks }: NodeFacts): StateText | undefined {
  const worstLevel = faultyLinks[0]?.level;
  const worst = faultyLinks.filter(({ level }) => level === worstLevel);
  if (worstLevel !== undefined) return { text: pluralize(worst.length, `${worstLevel} link`), tone: "wait" };
  if (silencedLinks.length > 0) return { text: pluralize(silencedLinks.length, "silenced link"), tone: "silenced" };
  return undefined;
}

function stateWithoutFault({ view }: NodeFacts, { waiting, areLinksDenied }: CurrentHealth): StateText {
  if (nodeDisplayValues(view).measuredBy === "others") return { text: "good", tone: "good" };
  if (areLinksDenied) return { text: "up", tone: "wait" };
  return { text: waiting > 0 ? "measuring" : "not measured", tone: "wait" };
}
