/**
 * `cluster metrics` in a pipe: the text of Vistara Hypercore, line for line, for programs that read it. Each block
 * ends with one more line, which has the node's name and state. A value that is not fully measured differs in the value only. A node that is not trusted has no beacon here. The reason is on stderr
 * (silence.ts). A terminal also shows the node's name, its version, and which values are only declared. There, a
 * price and a reputation that nobody set are unknown.
 */
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { figuresOf } from "../../terminal/figures.js";
import { keyIdLabel } from "../../terminal/columns.js";
import { facts, lines } from "../../terminal/printable.js";
import { dollars, lastLabel, milliseconds, percent, score } from "../../terminal/wording.js";
import { type NodeTableOptions, nodeStates } from "./node-state.js";

/** Without the last line's newline. */
export function listing(
  nodes: readonly NodeView[],
  { columns, verdict }: Pick<NodeTableOptions, "columns" | "verdict"> = { columns: Infinity },
  nowMs = Date.now(),
): string {
  const isForPeople = columns !== Infinity;
  const states = isForPeople ? [] : nodeStates(nodes, nowMs, verdict);
  return lines(
    "IBRL Cluster Metrics:",
    "====================",
    "",
    nodes.flatMap((view, i) => block(view, isForPeople, states[i]?.text)),
  );
}

/** In both listings. A node that is shown but not trusted, as in open mode, has its trust state there. */
export function beaconLine({ trust }: NodeView, beaconId: string | undefined): string {
  return beaconId === undefined
    ? "  Beacon: Not available"
    : `${`  ${keyIdLabel()}:`.padEnd(19)}${beaconId}${isTrusted(trust) ? "" : ` (${trust})`}`;
}

function block(view: NodeView, isForPeople: boolean, state: string | undefined): string[] {
  const figures = figuresOf(view);
  const { beaconId, latencySource, declaredReputation: declared } = figures;
  const last = lastLabel(view);
  const measured = last === "" && isForPeople && figures.measuredBy === "itself" ? " (declared)" : last;
  const text = <T>(value: T | undefined, write: (value: T) => string, after = "", otherwise = "unmeasured"): string =>
    value === undefined ? otherwise : write(value) + after;
  // Each node declares 1.0 unless somebody sets another value: people learn nothing from it.
  const said = declared === undefined || (isForPeople && declared === 1) ? "" : ` (declared ${score(declared)})`;
  const price = isForPeople ? figures.setPricePerGb : figures.pricePerGb;
  const estimated = latencySource === "estimated" ? " (estimated)" : "";
  return [
    // Nodes that were registered in the catalog by hand have no ID.
    `Node: ${isForPeople && view.id !== "" ? `${view.name} (${view.id})` : view.id || view.name}`,
    beaconLine(view, beaconId),
    ...(beaconId === undefined
      ? []
      : facts(19, {
          "  Latency:": text(figures.latencyMs, milliseconds, estimated + measured),
          "  Jitter:": text(figures.jitterMs, milliseconds, measured),
          "  Packet Loss:": text(figures.lossRatio, percent, measured),
          "  Queue Depth:": text(figures.queueDepth, String, last),
          "  Price/GB:": text(price, dollars, "", "unknown"),
          "  Reputation:": text(figures.reputation, score, "", `unknown${said}`),
          "  Capabilities:": `[${(figures.capabilities ?? []).join(" ")}]`,
        })),
    ...facts(19, {
      "  Workloads:": text(figures.workloads?.length, String, last, "unknown"),
      "  Version:": isForPeople && figures.version,
      "  State:": state !== undefined && `${view.name}: ${state}`,
    }),
    "",
  ];
}
