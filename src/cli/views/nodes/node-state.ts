/** A node's state for a column: what is wrong with it, or "good". It agrees with the verdict above the table. */
import { type Verdict, verdictOf } from "../../../beacon/diagnosis/verdict.js";
import { isCurrent, isRejected, isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { TROUBLES } from "../../../policy/wording.js";
import type { Column, TableOptions } from "../../terminal/columns.js";
import { figuresOf } from "../../terminal/figures.js";
import { age, counted } from "../../terminal/wording.js";
import { shortFault, trustText } from "./silence.js";

export interface NodeTableOptions extends TableOptions {
  /** Of the whole cluster. Default: of the nodes that are shown. */
  verdict?: Verdict;
}

export interface StateText {
  text: string;
  look: "good" | "wait" | "bad";
}

const COLORS: Record<StateText["look"], number> = { good: 32, wait: 33, bad: 31 };

/** The second column of tables of nodes. */
export const STATE_COLUMN: Column<{ state: StateText | undefined }> = {
  cell: ({ state }) => state?.text,
  isLeft: true,
  shrink: 2,
  color: (_, { state }) => state && COLORS[state.look],
};

/** In the order of the nodes. */
export function nodeStates(
  nodes: readonly NodeView[],
  nowMs: number,
  { suspects, bad, known, waiting }: Verdict = verdictOf({ nodes, silent: [], nowMs }),
): StateText[] {
  const byNode = new Map(suspects.map((suspect) => [suspect.node, suspect]));
  const others = bad.map(({ from, to }) => [from.name, to.name]).filter((ends) => !ends.some((end) => byNode.has(end)));
  return nodes.map((view) => {
    const fault = shortFault(view, nowMs);
    if (!isTrusted(view.trust)) return { text: trustText(view, nowMs), look: isRejected(view.trust) ? "bad" : "wait" };
    if (view.fault?.isMaintenance === true) return { text: "maintenance", look: "wait" };
    const expected = known.find(({ node }) => node === view.name)?.what;
    if (expected !== undefined)
      return { text: `${fault ?? (expected === "down" ? expected : TROUBLES[expected].short)}, known`, look: "wait" };
    if (fault !== undefined) return { text: fault, look: isCurrent(view) ? "wait" : "bad" };
    const suspect = byNode.get(view.name);
    if (suspect !== undefined) {
      const since = suspect.sinceMs === undefined ? "" : ` ${age(nowMs - suspect.sinceMs)}`;
      return { text: `${TROUBLES[suspect.worst.what].short}${since}`, look: "bad" };
    }
    const links = others.filter((ends) => ends.includes(view.name)).length;
    if (links > 0) return { text: counted(links, "bad link"), look: "wait" };
    if (figuresOf(view).measuredBy === "others") return { text: "good", look: "good" };
    return { text: waiting > 0 ? "measuring" : "not measured", look: "wait" };
  });
}
