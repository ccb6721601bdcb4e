import { FILTER_HELP } from "../../cli/flags/choose-nodes.js";
import { formatFlag, rendererForFormat, nodesArgument } from "../../cli/flags/flags.js";
import { ReadingCommand } from "../../cli/command/reading-command.js";
import { metricsDocument } from "../../cli/views/nodes/documents.js";
import { metricsListing } from "../../cli/views/nodes/listing.js";
import { table } from "../../cli/terminal/table.js";

export default class ClusterMetrics extends ReadingCommand {
  static override summary = "Show latency, jitter, packet loss and price of each node.";
  static override description =
    "The values are the present ones, each the median of the node's links: latency and jitter of the last 24 s, loss since its last change.\n\n" +
    "In the table, ~ is an estimate, * is declared by the node, and - is unknown. " +
    "Columns that do not fit the terminal are left out: --format wide has them.\n\n" +
    `${FILTER_HELP} A node with an unknown value is shown only for FIELD=unknown.`;
  static override examples = this.usedWith(
    "",
    "--consul --datacenter dc2 --format table --sort latency",
    "--filter 'latency<=20' --filter capability=vm --json",
    "--watch --interval 2s --format table",
  );
  static override args = nodesArgument.args;
  static override flags = { ...nodesArgument.flags, ...formatFlag };

  async run() {
    const { flags } = await this.parse(ClusterMetrics);
    return this.present(flags, {
      text: rendererForFormat(flags.format, { table, listing: metricsListing }),
      document: metricsDocument,
    });
  }
}
