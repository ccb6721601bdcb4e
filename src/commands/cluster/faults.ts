import { Args, Flags } from "@oclif/core";
import { type ClusterHealth, clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { ReadingCommand } from "../../cli/command/reading-command.js";
import { findNodeName, selectNodes } from "../../cli/flags/choose-nodes.js";
import { failOnFlag, type readingFlags, sourceFlags, watchFlags } from "../../cli/flags/flags.js";
import { toPlacementSource } from "../../cli/sources/placement-source.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../../cli/terminal/columns.js";
import { printable } from "../../cli/terminal/printable.js";
import { formatIsoTime } from "../../cli/terminal/format-values.js";
import { involvesNode, listFaults, type ListedFault } from "../../cli/views/nodes/fault-list.js";
import { documentHeader } from "../../cli/views/nodes/outages.js";
import { EligibilityActions, actionTable } from "../../cli/views/work/eligibility-actions.js";
import { formatUtcTime } from "../../beacon/time-text.js";
import { parseSinceFlag } from "../../cli/flags/time-flag.js";

export default class ClusterFaults extends ReadingCommand {
  static override summary = "List the network faults of the last 24 hours.";
  static override description =
    "Ongoing faults come first, followed by past faults from newest to oldest. " +
    "Each row shows where the fault is, when it began and ended (UTC), and the measurements of its worst link.\n\n" +
    "LEVEL is bad (raises an alert), degraded (worth checking) or info (a single interruption of a few seconds).\n\n" +
    "If --nomad-eligibility has changed a node's eligibility in Nomad, a second table lists these actions.\n\n" +
    "The list is built from the nodes' signed records, so you can ask any sidecar. " +
    "A node's faults stay in the list after the node has failed or left the cluster.";
  static override examples = this.examplesWith("", "node-3", "--since 2h", "--watch", "--json");
  static override args = {
    node: Args.string({
      description: "Show only the faults of this node and its links, even if the node has left the cluster.",
    }),
  };
  // The flags that select and sort nodes are omitted because they do not apply to faults.
  static override baseFlags = { ...sourceFlags, ...watchFlags, ...failOnFlag } as typeof readingFlags;
  static override flags = {
    since: Flags.string({
      summary:
        "Show only faults that were active at or after this time in UTC: 03:00, 2026-11-29T03:00Z, today, or how " +
        "long ago (90m, 6h).",
      helpValue: "TIME",
    }),
  };

  async run() {
    const { args, flags } = await this.parse(ClusterFaults);
    const sinceMs = parseSinceFlag(flags.since, Date.now());
    if (sinceMs !== undefined && Date.now() - sinceMs > DAY_MS + 60_000)
      this.logToStderr("Faults are kept for 24 hours. Older ones are in the sidecars' logs.");
    const selectedFaults = (nodes: readonly NodeView[], verdict: ClusterHealth): ListedFault[] => {
      const all = listFaults(verdict);
      const node = args.node === undefined ? undefined : resolveNodeName(args.node, nodes, all);
      return all.filter(
        (fault) => (node === undefined || involvesNode(fault, node)) && (fault.untilMs ?? Infinity) >= (sinceMs ?? 0),
      );
    };
    const none = [
      "No fault",
      args.node !== undefined && `of ${printable(args.node)}`,
      sinceMs === undefined || Date.now() - sinceMs > DAY_MS
        ? "in the last 24 hours."
        : `since ${formatUtcTime(sinceMs, Date.now())} UTC.`,
    ];
    const actions = new EligibilityActions();
    const selectedActions = (nodes: readonly NodeView[]) => {
      const all = actions.since(sinceMs ?? Date.now() - DAY_MS);
      if (args.node === undefined || all === null) return all;
      const name = resolveNodeName(
        args.node,
        nodes,
        listFaults(clusterHealthOf({ nodes, silent: [], nowMs: Date.now() })),
      );
      return all.filter(({ node }) => node === name);
    };
    return this.readAndPrint(
      { ...flags, sort: "name" },
      {
        readAlongside: async (source) => actions.read((await toPlacementSource(source)).stored),
        check: (nodes) =>
          args.node !== undefined && selectedFaults(nodes, clusterHealthOf({ nodes, silent: [], nowMs: Date.now() })),
        text: (nodes, options) => {
          const faults = selectedFaults(nodes, options.verdict);
          const first = faults.length === 0 ? none.filter(Boolean).join(" ") : faultTable(faults, options);
          const done = selectedActions(nodes) ?? [];
          // During a Consul outage the status line already explains why the read failed.
          const problem = options.verdict.silent.length === 0 ? actions.problem : undefined;
          const second = done.length === 0 ? problem : actionTable(done, chooseTimeFormatter(options), options);
          return second === undefined ? first : `${first}\n\n${second}`;
        },
        document: (nodes, silent, verdict) => ({
          ...documentHeader(silent),
          faults: selectedFaults(nodes, verdict),
          actions: selectedActions(nodes),
        }),
      },
    );
  }
}

const DAY_MS = 86_400_000;

/**
 * Resolves the node argument. A node that has left is found by its name in the faults. Throws CommandError if unknown.
 */
function resolveNodeName(given: string, nodes: readonly NodeView[], faults: readonly ListedFault[]): string {
  const names = [...nodes.map(({ name }) => name), ...faults.flatMap((fault) => fault.nodes)];
  return findNodeName(names, given) ?? selectNodes(nodes, [given])[0]?.name ?? given;
}

/** Returns the time formatter. A pipe gets full ISO timestamps, which suit tickets and log searches. */
function chooseTimeFormatter({ columns }: TableOptions): (ms: number) => string {
  return (ms) => (columns === Infinity ? formatIsoTime(ms) : formatUtcTime(ms, Date.now()));
}

function faultTable(faults: readonly ListedFault[], options: TableOptions): string {
  const timeText = chooseTimeFormatter(options);
  const columns: Columns<ListedFault> = {
    since: {
      heading: "SINCE (UTC)",
      isLeftAligned: true,
      cell: ({ sinceMs }) => (sinceMs === null ? "-" : timeText(sinceMs)),
    },
    until: { isLeftAligned: true, cell: ({ untilMs }) => (untilMs === null ? "now" : timeText(untilMs)) },
    level: {
      isLeftAligned: true,
      dropOrder: 1,
      color: (_, { level, untilMs }) => (untilMs !== null ? undefined : level === "bad" ? 31 : 33),
    },
    text: { heading: "FAULT", isLeftAligned: true, shrinkOrder: 2 },
    worst: { isLeftAligned: true, shrinkOrder: 1, cell: ({ worst }) => worst || "-" },
  };
  return renderTableWithNotes(layOutTable(columns, faults, options));
}
