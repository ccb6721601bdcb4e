/**
 * Renders `cluster metrics` for a pipe. It matches the output of Vistara Hypercore line for line, so that existing
 * scripts can parse it, and adds one line per node with its name and state. An estimated or unmeasured value changes
 * only the text after the label. An untrusted node is shown without a beacon, and the reason goes to stderr.
 *
 * On a terminal the listing also shows the node's name, zone, version and host delay, and marks self-reported values.
 * It shows a default price or reputation as unknown.
 */
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { nodeDisplayValues } from "../terminal/figures.js";
import { keyIdLabel } from "../terminal/columns.js";
import { labelledLines, joinLines } from "../terminal/printable.js";
import {
  formatDollars,
  staleSuffix,
  formatMedianAndP95,
  formatMs,
  formatPercent,
  formatScore,
} from "../terminal/format-values.js";
import { type NodeTableOptions, nodeStates } from "./node-state.js";

/** Renders the listing without a trailing newline. */
export function metricsListing(
  nodes: readonly NodeView[],
  options: Pick<NodeTableOptions, "columns" | "verdict" | "states"> = { columns: Infinity },
  nowMs = Date.now(),
): string {
  const isTerminal = options.columns !== Infinity;
  const states = isTerminal ? [] : (options.states ?? nodeStates(nodes, nowMs, options.verdict));
  return joinLines(
    "IBRL Cluster Metrics:",
    "====================",
    "",
    nodes.flatMap((view, i) => nodeMetricsLines(view, isTerminal, states[i]?.text)),
  );
}

/**
 * Returns a note for stderr if the piped listing has a default price, which its format cannot mark. In a cluster without
 * any price, only a person gets it, so that a cron job stays quiet.
 */
export function defaultPriceNote(nodes: readonly NodeView[], isReadByPerson: boolean): string | undefined {
  const shown = nodes.map((view) => nodeDisplayValues(view)).filter(({ pricePerGb }) => pricePerGb !== undefined);
  const unset = shown.filter(({ setPricePerGb }) => setPricePerGb === undefined).length;
  if (unset === 0 || (unset === shown.length && !isReadByPerson)) return undefined;
  return `note: Price/GB is only the default on ${unset} of ${shown.length} nodes. --filter price=unknown lists them.`;
}

/** Returns the line with a node's key ID. If the node is not trusted (open mode), its trust state is appended. */
export function keyIdLine({ trust }: NodeView, beaconId: string | undefined): string {
  return beaconId === undefined
    ? "  Beacon: Not available"
    : `${`  ${keyIdLabel()}:`.padEnd(19)}${beaconId}${isTrusted(trust) ? "" : ` (${trust})`}`;
}

export function nodeMetricsLines(view: NodeView, isTerminal: boolean, state?: string): string[] {
  const figures = nodeDisplayValues(view);
  const { beaconId, latencySource, declaredReputation: declared } = figures;
  const last = staleSuffix(view);
  const measured = last === "" && isTerminal && figures.measuredBy === "itself" ? " (declared)" : last;
  const text = <T>(value: T | undefined, write: (value: T) => string, after = "", otherwise = "unmeasured"): string =>
    value === undefined ? otherwise : write(value) + after;
  // A declared reputation of 1.0 is the default and tells a reader nothing, so a terminal omits it.
  const declaredSuffix =
    declared === undefined || (isTerminal && declared === 1) ? "" : ` (declared ${formatScore(declared)})`;
  const price = isTerminal ? figures.setPricePerGb : figures.pricePerGb;
  const msText = (ms: number): string => (isTerminal ? formatMs(ms) : `${ms.toFixed(2)} ms`);
  const estimated = latencySource === "estimated" ? " (estimated)" : "";
  return [
    // Nodes that were registered in the catalog by hand have no ID.
    `Node: ${isTerminal && view.id !== "" ? `${view.name} (${view.id})` : view.id || view.name}`,
    keyIdLine(view, beaconId),
    ...(beaconId === undefined
      ? []
      : labelledLines(19, {
          "  Latency:": text(figures.latencyMs, msText, estimated + measured),
          "  Zone:": isTerminal && figures.zone,
          "  Within Zone:": isTerminal && figures.zone !== undefined && text(figures.zoneLatencyMs, msText, measured),
          "  Jitter:": text(figures.jitterMs, msText, measured),
          "  Packet Loss:": text(figures.lossRatio, formatPercent, measured),
          "  Host Delay:": isTerminal && figures.hostDelay && formatMedianAndP95(figures.hostDelay) + last,
          "  Queue Depth:": text(figures.queueDepth, String, last),
          "  Price/GB:": text(price, formatDollars, "", "unknown"),
          "  Reputation:": text(figures.reputation, formatScore, "", `unknown${declaredSuffix}`),
          "  Capabilities:": `[${(figures.capabilities ?? []).join(" ")}]`,
        })),
    ...labelledLines(19, {
      "  Workloads:": text(figures.workloads?.length, String, last, "unknown"),
      "  Version:": isTerminal && figures.version,
      "  State:": state !== undefined && `${view.name}: ${state}`,
    }),
    "",
  ];
}
