import { Args, Flags } from "@oclif/core";
import { linksIncludingDownNodes, markUnresponsiveNodeLinks } from "../../beacon/diagnosis/summary/unanswered.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { countPairs, linksOf, linksOfNode, type LinkView, measuredLinks } from "../../beacon/quality/links.js";
import { linksByZone } from "../../beacon/quality/zones/zone-links.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { ReadingCommand } from "../../cli/listings/reading-command.js";
import { selectNodes } from "../../cli/sources/choose-nodes.js";
import { linksDocument } from "../../cli/listings/link-document.js";
import { linkTable, sortLinksWorstFirst } from "../../cli/listings/link-list.js";
import { linkMatrix } from "../../cli/listings/link-matrix.js";
import { zoneLinksDocument, zoneLinksTable } from "../../cli/listings/zone-links.js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { withNomadName } from "../../cli/sources/nomad-names.js";
import { UsageError } from "../../cli/command/failure.js";
import type { SourceFlags } from "../../cli/command/flags/flags.js";
import { parsePastTimeFlag } from "../../cli/command/flags/time-flag.js";
import { withSource } from "../../cli/sources/source.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";

/** In a larger cluster, unprobed pairs are counted instead of listed, unless the user asks for them. */
const MAX_NODES_FOR_ALL_PAIRS = 100;

export default class ClusterLinks extends ReadingCommand {
  static override summary = "Show latency and packet loss between nodes.";
  static override description =
    "Both nodes measure a link, and the worse of their two values is shown. LOSS ↔ is the round-trip loss. " +
    "LOSS → is the loss from NODE to PEER, and LOSS ← is the loss from PEER to NODE.\n\n" +
    "Latency and jitter cover the last 24 s. Loss covers all probes since the loss rate last changed. " +
    "In JSON, these values are in `present`, and the other fields cover the last 5 minutes.\n\n" +
    "STATE is `agreed` if both nodes recorded the same packets. " +
    "STATE is `unconfirmed` if only one node has measured the link, or if there is nothing to compare yet. " +
    "STATE is `disputed` if one node signed packets that the other did not see. " +
    "STATE is `estimated` if the link is not probed, and its latency comes from Consul's network coordinates.\n\n" +
    "In a terminal, the command shows the measured links, worst first. " +
    `In a pipe or with --json, it also shows links that are not probed, if the cluster has at most ${MAX_NODES_FOR_ALL_PAIRS} nodes.\n\n` +
    "If you select nodes with --node or --filter, the command shows the links between these nodes.";
  static override examples = this.examplesWith(
    "",
    "node-1 --watch --interval 2s",
    "--by zone",
    "--by zone --at 'yesterday 14:05'",
    "--matrix --consul",
    "--json --strict",
  );
  static override args = {
    node: Args.string({
      description: "Show only the links of this node: name, node ID or key ID (at least 4 characters of an ID).",
    }),
  };
  static override flags = {
    all: Flags.boolean({ summary: "Show every pair of nodes, including pairs that are not probed." }),
    matrix: Flags.boolean({ summary: "Show the median latency (ms) between all nodes as a matrix." }),
    by: Flags.option({
      summary: "Show the median and the worst link within each zone and between each pair of zones.",
      options: ["zone"] as const,
      exclusive: ["all", "matrix"],
    })(),
    at: Flags.string({
      summary:
        "Show the zones' links and the incidents at this time of the last 30 days, in UTC: 14:05, 'yesterday 14:05', " +
        "2026-11-29T14:05+01:00, or how long ago (3h). Implies --by zone.",
      helpValue: "TIME",
      exclusive: ["all", "matrix", "watch", "node", "filter", "strict", "fail-on"],
    }),
  };

  async run() {
    const { args, flags, metadata } = await this.parse(ClusterLinks);
    const atMs = parsePastTimeFlag("--at", flags.at, Date.now());
    if (atMs !== undefined && args.node !== undefined)
      throw new UsageError("Give a node or --at, not both. The history is kept only by zone.");
    if (atMs !== undefined) return this.#showPast(Math.max(0, Math.floor(atMs)), flags);
    const isSorted = metadata.flags["sort"]?.setFromDefault !== true;
    const named = (nodes: readonly NodeView[]): NodeView | undefined =>
      args.node === undefined ? undefined : selectNodes(nodes, [args.node])[0];
    const probedLinks = (nodes: readonly NodeView[], cache: ClusterCache, nowMs: number) => {
      // After a failed read, --watch draws the same nodes again, and their links must go on ageing.
      if (flags.watch) return measuredLinks(nodes, nowMs);
      const links = cache.links(nodes, nowMs);
      cache.storeLinks(nodes, links);
      return links;
    };
    const linksAmong = (
      nodes: readonly NodeView[],
      verdict: ClusterHealth,
      cache: ClusterCache,
      withUnprobed: boolean,
    ) => {
      const [node, nowMs, isAll] = [named(nodes), Date.now(), withUnprobed || flags.all];
      const links: readonly LinkView[] =
        node !== undefined
          ? markUnresponsiveNodeLinks(linksOfNode(node, nodes, nowMs), nodes, verdict).filter(
              ({ probedBy, isUnanswered }) => isAll || probedBy !== undefined || isUnanswered,
            )
          : isAll
            ? markUnresponsiveNodeLinks(linksOf(nodes, nowMs), nodes, verdict)
            : linksIncludingDownNodes(nodes, verdict, nowMs, probedLinks(nodes, cache, nowMs));
      return { links, unprobed: isAll ? 0 : countPairs(nodes, node) - links.length };
    };
    const zonePairs = (nodes: readonly NodeView[], verdict: ClusterHealth, cache: ClusterCache) =>
      linksByZone(linksAmong(nodes, verdict, cache, false).links, nodes);
    return this.readAndPrint(flags, {
      check: async (nodes) => {
        args.node &&= await withNomadName(nodes, args.node);
        named(nodes);
      },
      text: (nodes, options, cache) => {
        if (flags.by) return zoneLinksTable(zonePairs(nodes, options.verdict, cache), options);
        if (flags.matrix)
          return linkMatrix(linksAmong(nodes, options.verdict, cache, true).links, options, named(nodes));
        const isTerminal = options.columns !== Infinity;
        const { links, unprobed } = linksAmong(
          nodes,
          options.verdict,
          cache,
          !isTerminal && nodes.length <= MAX_NODES_FOR_ALL_PAIRS,
        );
        const shown = isTerminal && !isSorted ? sortLinksWorstFirst(links, options.verdict) : links;
        return linkTable(shown, { ...options, unprobed }, named(nodes));
      },
      document: (nodes, silent, verdict, cache) => {
        if (flags.by) return zoneLinksDocument(zonePairs(nodes, verdict, cache), silent);
        const { links, unprobed } = linksAmong(nodes, verdict, cache, nodes.length <= MAX_NODES_FOR_ALL_PAIRS);
        return linksDocument(links, silent, unprobed);
      },
    });
  }

  async #showPast(atMs: number, flags: SourceFlags) {
    const view = await import("../../cli/listings/past-zone-links.js");
    const past = await withSource(flags, (source) => view.readPastZoneLinks(source, atMs));
    this.log(view.pastZoneLinksText(past, stdoutTableOptions(), Date.now()));
    for (const warning of past.warnings) this.logToStderr(`warning: ${warning}`);
    return view.pastZoneLinksDocument(past);
  }
}
