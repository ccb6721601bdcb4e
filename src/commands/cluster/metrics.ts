import { FILTER_HELP } from "../../cli/sources/choose-nodes.js";
import { datacentersFlag } from "../../cli/command/flags/flags.js";
import { formatFlag, rendererForFormat, nodesArgument } from "../../cli/listings/listing-flags.js";
import { ReadingCommand } from "../../cli/listings/reading-command.js";
import { metricsDocument } from "../../cli/listings/documents.js";
import { defaultPriceNote, metricsListing } from "../../cli/listings/metrics-listing.js";
import { metricsTable } from "../../cli/listings/metrics-table.js";

export default class ClusterMetrics extends ReadingCommand {
  static override summary = "Compare nodes by signed latency, loss, price and reputation.";
  static override description =
    "A node's latency, jitter and loss are the medians over its links. Latency and jitter cover the last 24 s. " +
    "Loss covers all probes since the loss rate last changed.\n\n" +
    "In the table, ~ marks an estimate, * marks a self-reported value, and - means unknown. " +
    "Columns that do not fit in the terminal are omitted. " +
    "Use --format wide to see all columns, including each node's uptime over 30 days.\n\n" +
    `${FILTER_HELP} An unknown value matches only the filter FIELD=unknown.`;
  static override examples = this.examplesWith(
    "",
    "--consul --datacenter dc2 --format table --sort latency",
    "--consul --datacenter all --fail-on bad",
    "--filter 'latency<=20' --filter capability=vm --json",
    "--watch --interval 2s --format table",
  );
  static override args = nodesArgument.args;
  static override flags = { ...nodesArgument.flags, ...formatFlag, ...datacentersFlag };

  async run() {
    const { flags } = await this.parse(ClusterMetrics);
    const listing: typeof metricsListing = (nodes, options) => {
      const note = options?.columns === Infinity ? defaultPriceNote(nodes, process.stderr.isTTY) : undefined;
      if (note !== undefined) this.logToStderr(note);
      return metricsListing(nodes, options);
    };
    return this.readAndPrint(flags, {
      acceptsDatacenters: true,
      text: rendererForFormat(flags.format, { table: metricsTable, listing }),
      document: metricsDocument,
      needsOnlyCatalog: true,
    });
  }
}
