/** Computes the STATE column of node tables: "good", or what is wrong. It agrees with the verdict above the table. */
import { endsOf } from "../../../beacon/diagnosis/link-issue.js";
import type { PresentFault } from "../../../beacon/diagnosis/summary/faults.js";
import { type ClusterHealth, type CurrentHealth, currentHealthOf } from "../../../beacon/diagnosis/verdict.js";
import { isCurrent, isRejected, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { KINDS } from "../../../beacon/diagnosis/kinds.js";
import { type Column, GREY, type TableOptions } from "../../terminal/columns.js";
import { nodeDisplayValues } from "../../terminal/figures.js";
import { formatDuration, pluralize } from "../../terminal/format-values.js";
import { shortFaultText, trustText } from "./outages.js";

export interface NodeTableOptions extends TableOptions {
  /** The verdict should cover the whole cluster. By default it is computed from the displayed nodes only. */
  verdict?: ClusterHealth;
  /** Nodes of several datacenters have no common verdict, so the caller gives the state of each. */
  states?: readonly (StateText | undefined)[] | undefined;
}

export interface StateText {
  text: string;
  look: "good" | "wait" | "degraded" | "bad" | "silenced";
}

const COLORS: Record<StateText["look"], number> = { good: 32, wait: 33, degraded: 33, bad: 31, silenced: GREY };

export const STATE_COLUMN: Column<{ state: StateText | undefined }> = {
  cell: ({ state }) => state?.text,
  isLeftAligned: true,
  shrinkOrder: 2,
  color: (_, { state }) => state && COLORS[state.look],
};

/** Returns one state per node, in the order of `nodes`. */
export function nodeStates(
  nodes: readonly NodeView[],
  nowMs: number,
  verdict: CurrentHealth = currentHealthOf({ nodes, silent: [], nowMs }),
): StateText[] {
  const { faults, bad, degraded, silencedLinks, waiting, areLinksDenied } = verdict;
  const worstByNode = (applies: (fault: PresentFault) => unknown) =>
    new Map(faults.toReversed().flatMap((fault) => (applies(fault) ? [[fault.node, fault]] : [])));
  const blamed = worstByNode(({ silence, finding }) => !silence && finding.worst);
  // These findings are about a node itself, and explain none of its links.
  const notes = worstByNode(({ silence, finding, condition }) => !silence && !condition && !finding.worst);
  const quietNodes = worstByNode(({ silence }) => silence);
  const others = [...bad, ...degraded].filter((trouble) => !endsOf(trouble).some((end) => blamed.has(end)));
  return nodes.map((view) => {
    const fault = shortFaultText(view, nowMs);
    const { finding } = blamed.get(view.name) ?? notes.get(view.name) ?? {};
    if (!isTrusted(view.trust) && (view.trust !== "expired" || (finding === undefined && !quietNodes.has(view.name))))
      return { text: trustText(view, nowMs), look: isRejected(view.trust) ? "bad" : "wait" };
    if (view.fault?.isMaintenance === true) return { text: "maintenance", look: "wait" };
    const covered = quietNodes.get(view.name);
    const links = others.filter((trouble) => endsOf(trouble).includes(view.name));
    if (covered?.silence && finding === undefined && (covered.lost !== undefined || links.length === 0))
      return {
        text: `${(covered.lost && fault) ?? KINDS[covered.finding.kind].words.short}, ${covered.silence.mode}`,
        look: "silenced",
      };
    if (fault !== undefined && (finding === undefined || finding.kind === "no-answer"))
      return { text: fault, look: isCurrent(view) ? "wait" : "bad" };
    if (finding !== undefined) {
      const since = finding.sinceMs === undefined ? "" : ` ${formatDuration(nowMs - finding.sinceMs)}`;
      return { text: `${KINDS[finding.kind].words.short}${since}`, look: finding.level };
    }
    const worst = links.filter(({ level }) => level === links[0]?.level);
    if (worst[0] !== undefined) return { text: pluralize(worst.length, `${worst[0].level} link`), look: "wait" };
    const quiet = silencedLinks.filter(
      (one) => endsOf(one).includes(view.name) && !endsOf(one).some((end) => quietNodes.has(end)),
    );
    if (quiet.length > 0) return { text: pluralize(quiet.length, "silenced link"), look: "silenced" };
    if (nodeDisplayValues(view).measuredBy === "others") return { text: "good", look: "good" };
    if (areLinksDenied) return { text: "up", look: "wait" };
    return { text: waiting > 0 ? "measuring" : "not measured", look: "wait" };
  });
}
