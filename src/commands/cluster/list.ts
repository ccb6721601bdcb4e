import { FILTER_HELP } from "../../cli/flags/choose-nodes.js";
import { formatFlag, rendererForFormat, nodesArgument } from "../../cli/flags/flags.js";
import { ReadingCommand } from "../../cli/command/reading-command.js";
import { toPlacementSource } from "../../cli/sources/placement-source.js";
import { listDocument } from "../../cli/views/nodes/list-document.js";
import { nodeList } from "../../cli/views/nodes/node-list.js";
import { type NotRunningWorkloads, workloadListing } from "../../cli/views/nodes/workload-listing.js";

export default class ClusterList extends ReadingCommand {
  static override summary = "List the nodes and their workloads.";
  static override description =
    "Workloads that have failed, were lost with their node, or are waiting to start are listed last, with the reason. " +
    "If a node is not trusted or does not run Nomad, its workloads are unknown.\n\n" +
    `${FILTER_HELP} An unknown value matches only the filter FIELD=unknown.`;
  static override examples = this.examplesWith("", "node-1 --json", "--filter 'workloads>=1' --consul");
  static override args = nodesArgument.args;
  static override flags = { ...nodesArgument.flags, ...formatFlag };

  async run() {
    const { flags } = await this.parse(ClusterList);
    let notRunning: NotRunningWorkloads;
    return this.readAndPrint(flags, {
      readAlongside: async (source, signal) => {
        const placement = await toPlacementSource(source);
        notRunning = await placement.workloads(undefined, signal).catch((error: unknown) => {
          if (error instanceof Error && error.name === "ApiError") return error.message;
          throw error;
        });
      },
      text: rendererForFormat(flags.format, {
        table: (nodes, options) => nodeList(nodes, options, Date.now(), notRunning),
        listing: (nodes) => workloadListing(nodes, Date.now(), notRunning),
      }),
      document: (nodes, silent) => listDocument(nodes, silent, notRunning),
    });
  }
}
