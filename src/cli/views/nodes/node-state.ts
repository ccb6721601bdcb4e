/** Computes the STATE column of node tables: "good", or what is wrong. It agrees with the verdict above the table. */
import { endsOf } from "../../../beacon/diagnosis/link-issue.js";
import { type ClusterHealth, type CurrentHealth, currentHealthOf } from "../../../beacon/diagnosis/verdict.js";
import { isCurrent, isRejected, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { KINDS } from "../../../beacon/diagnosis/kinds.js";
import { stalledEndOf } from "../../../beacon/diagnosis/wording.js";
import type { Column, TableOptions } from "../../terminal/columns.js";
import { nodeDisplayValues } from "../../terminal/figures.js";
import { formatDuration, pluralize } from "../../terminal/format-values.js";
import { shortFaultText, trustText } from "./outages.js";

export interface NodeTableOptions extends TableOptions {
  /** The verdict should cover the whole cluster. By default it is computed from the displayed nodes only. */
  verdict?: ClusterHealth;
}

export interface StateText {
  text: string;
  look: "good" | "wait" | "degraded" | "bad";
}

const COLORS: Record<StateText["look"], number> = { good: 32, wait: 33, degraded: 33, bad: 31 };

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
  { findings, bad, degraded, known, waiting }: CurrentHealth = currentHealthOf({ nodes, silent: [], nowMs }),
): StateText[] {
  const byNode = new Map(findings.flatMap((one) => (one.scope === "host" && one.worst ? [[one.nodes[0], one]] : [])));
  for (const finding of findings) {
    const stalled = stalledEndOf(finding);
    if (stalled !== undefined && !byNode.has(stalled)) byNode.set(stalled, finding);
  }
  const others = [...bad, ...degraded].filter((trouble) => !endsOf(trouble).some((end) => byNode.has(end)));
  // These findings are about a node itself, and explain none of its links.
  const notes = new Map(
    findings.flatMap((one) => (one.level === "degraded" && !one.worst ? [[one.nodes[0], one]] : [])),
  );
  return nodes.map((view) => {
    const fault = shortFaultText(view, nowMs);
    const finding = byNode.get(view.name) ?? notes.get(view.name);
    if (!isTrusted(view.trust) && (view.trust !== "expired" || finding === undefined))
      return { text: trustText(view, nowMs), look: isRejected(view.trust) ? "bad" : "wait" };
    if (view.fault?.isMaintenance === true) return { text: "maintenance", look: "wait" };
    const expected = known.find(({ node }) => node === view.name)?.what;
    if (expected !== undefined)
      return {
        text: `${fault ?? (expected === "down" ? expected : KINDS[expected].words.short)}, known`,
        look: "wait",
      };
    if (fault !== undefined && (finding === undefined || finding.kind === "no-answer"))
      return { text: fault, look: isCurrent(view) ? "wait" : "bad" };
    if (finding !== undefined) {
      const since = finding.sinceMs === undefined ? "" : ` ${formatDuration(nowMs - finding.sinceMs)}`;
      return { text: `${KINDS[finding.kind].words.short}${since}`, look: finding.level };
    }
    const links = others.filter((trouble) => endsOf(trouble).includes(view.name));
    const worst = links.filter(({ level }) => level === links[0]?.level);
    if (worst[0] !== undefined) return { text: pluralize(worst.length, `${worst[0].level} link`), look: "wait" };
    if (nodeDisplayValues(view).measuredBy === "others") return { text: "good", look: "good" };
    return { text: waiting > 0 ? "measuring" : "not measured", look: "wait" };
  });
}
