import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { FILTER_HELP } from "../../cli/sources/choose-nodes.js";
import { datacentersFlag } from "../../cli/command/flags/flags.js";
import { formatFlag, rendererForFormat, nodesArgument } from "../../cli/listings/listing-flags.js";
import { ReadingCommand } from "../../cli/listings/reading-command.js";
import { toPlacementSource } from "../../cli/sources/placement-source.js";
import { listDocument } from "../../cli/listings/documents.js";
import { nodeList } from "../../cli/listings/node-list.js";
import { type NotRunningWorkloads, workloadListing } from "../../cli/listings/workload-listing.js";
import { EligibilityActions } from "../../cli/faults/eligibility-actions.js";

export default class ClusterList extends ReadingCommand {
  static override summary = "List the nodes and their workloads.";
  static override description =
    "Workloads that have failed, were lost with their node, or are waiting to start are listed last, with the " +
    "reason. If a node is not trusted or does not run Nomad, its workloads are unknown. " +
    "If the setting --nomad-eligibility is on, the list ends with the nodes that IBRL has made ineligible.\n\n" +
    `${FILTER_HELP} An unknown value matches only the filter FIELD=unknown.`;
  static override examples = this.examplesWith("", "node-1 --json", "--filter 'workloads>=1' --consul");
  static override args = nodesArgument.args;
  static override flags = { ...nodesArgument.flags, ...formatFlag, ...datacentersFlag };

  async run() {
    const { flags } = await this.parse(ClusterList);
    let notRunning: NotRunningWorkloads;
    // If Nomad cannot be asked, as with --consul, the report in the signed records is used.
    const orReported = (verdict: ClusterHealth | undefined) =>
      typeof notRunning === "object" ? notRunning : (verdict?.downWorkloads?.oldest ?? notRunning);
    const nomad = new EligibilityActions();
    const withNomad = (text: string) => [text, nomad.lines().join("\n")].filter(Boolean).join("\n\n");
    return this.readAndPrint(flags, {
      acceptsDatacenters: true,
      readAlongside: async (source, signal) => {
        if (source.wan !== undefined) return; // Each datacenter has its own placement leader.
        const placement = await toPlacementSource(source);
        const failing = placement.workloads(undefined, signal).catch((error: unknown) => {
          if (error instanceof Error && error.name === "ApiError") return error.message;
          throw error;
        });
        [notRunning] = await Promise.all([failing, nomad.read(placement.stored)]);
      },
      text: rendererForFormat(flags.format, {
        table: (nodes, options) => withNomad(nodeList(nodes, options, Date.now(), orReported(options.verdict))),
        listing: (nodes, { verdict }) =>
          [workloadListing(nodes, Date.now(), orReported(verdict)), ...nomad.lines()].join("\n"),
      }),
      document: (nodes, silent, verdict) => ({
        ...listDocument(nodes, silent, orReported(verdict)),
        nomad: nomad.status,
      }),
    });
  }
}
