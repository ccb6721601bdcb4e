import { writeFile } from "node:fs/promises";
import { Args, Flags } from "@oclif/core";
import { MAX_EXPORT_FILE_BYTES } from "../../base/node/read-file.js";
import { readPublicKeys } from "../../runtime/settings/key-files.js";
import { EXIT, UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { repeatable, type SourceFlags, sourceFlags } from "../../cli/command/flags/flags.js";
import { parseSinceFlag, parseTimeFlag } from "../../cli/command/flags/time-flag.js";
import { readStatementsFromCluster } from "../../cli/usage/usage-source.js";
import { readStatementsFromFile, readStatementsFromStateDir } from "../../cli/usage/usage-statements.js";
import { UNKNOWN_NAME_HINT, resolveWorkloadName } from "../../cli/sources/workload-id.js";
import { formatBytes } from "../../cli/terminal/format-values.js";
import { jsonChunks } from "../../cli/terminal/json-chunks.js";
import { printable } from "../../cli/terminal/printable.js";
import { printWarning, wrapFor } from "../../cli/terminal/wrap.js";
import { type Dimension, DIMENSIONS, isOfWorkload, usageDocument } from "../../cli/usage/usage.js";
import { usageCsv } from "../../cli/usage/usage-csv.js";
import { missingLines, rejectedReportLine, usageTable } from "../../cli/usage/usage-table.js";
import { type BillRow, billRows } from "../../features/traffic/bill/rows.js";
import type { BillQuery } from "../../features/traffic/bill/stored-usage.js";
import { consulNameOf } from "../../cli/sources/nomad-names.js";

const DEFAULT_DIMENSIONS = "period,node,workload";

export default class ClusterUsage extends PlainCommand {
  static override summary = "Show network traffic and its cost for each workload.";
  static override description =
    "IBRL counts traffic only if you have installed it with --traffic-meter nft " +
    "(docs/how-to/report-traffic.md). In a terminal, the plain command shows this month by job.\n\n" +
    "IN and OUT are the bytes of the IP packets to and from the workload, as counted by its node's kernel. " +
    "AMOUNT is the cost of those bytes, at the node's price for their destination at that time. " +
    "A + marks an incomplete amount, and NOTE or a line below the table says why. " +
    "The remainder is the traffic that belongs to no job. " +
    "CONFIRMED is the part of the traffic that another node also counted. IBRL does not make any payments.\n\n" +
    "The cluster stores the traffic reports of the latest periods (24 periods in a small cluster). " +
    "The cluster also stores each node's totals for this month and last month. " +
    "To use those totals, begin the range on the first day of a month. " +
    "The output names the times and nodes that are missing. " +
    "Each node also keeps one month of its own reports, which you can read with --state-dir.\n\n" +
    "With --json, the output contains the signed traffic reports. " +
    "Use --from to verify and total such a file offline.\n\n" +
    "If a report fails verification, the command names it, leaves it out of the totals, and exits with code 3.";
  static override examples = this.examplesWith(
    "",
    "--since last-month --until this-month --by namespace,destination",
    "ibrl-1f2e3d4c5b6a79880011 --since 6h",
    "--by node,workload --since 24h",
    "--since 2026-11-01 --until 2026-12-01 --by job --csv -o november.csv",
    "--json -o usage.json",
    "--from usage.json --trust keys.txt --by node",
  );
  static override args = {
    workload: Args.string({
      description: "Show only these workloads: name, Nomad job ID, or at least 8 characters of an allocation ID.",
      multiple: true,
    }),
  };
  static override flags = {
    ...sourceFlags,
    by: Flags.string({
      summary: `Fields to group the rows by, separated by commas: ${DIMENSIONS.join(", ")}. Default: ${DEFAULT_DIMENSIONS}.`,
      helpValue: "LIST",
    }),
    since: Flags.string({
      summary:
        "Show only periods that begin at or after this time: " +
        "2026-11-29, 2026-11-29T10:00Z, this-month, last-month, or how long ago (90m, 24h, 7d).",
      helpValue: "TIME",
    }),
    until: Flags.string({ summary: "Show only periods that begin before this time.", helpValue: "TIME" }),
    node: Flags.string({ summary: "Show only the traffic of this node.", helpValue: "NAME" }),
    workload: Flags.string({
      summary: "Show only this workload: name, Nomad job ID, or at least 8 characters of an allocation ID. Repeatable.",
      helpValue: "ID",
      ...repeatable,
    }),
    remainder: Flags.boolean({
      summary: "Include the traffic that belongs to no job. This is on by default.",
      default: true,
      allowNo: true,
    }),
    csv: Flags.boolean({ summary: "Print CSV, with traffic in bytes and amounts in US dollars.", exclusive: ["json"] }),
    output: Flags.string({ char: "o", summary: "Write to this file instead of standard output.", helpValue: "FILE" }),
    from: Flags.string({
      summary: "Read the traffic reports from a file that was written with --json, instead of from the cluster.",
      helpValue: "FILE",
      dependsOn: ["trust"],
      exclusive: ["consul"],
    }),
    "state-dir": Flags.string({
      summary: "Read the traffic reports from this state directory of a sidecar, instead of from the cluster.",
      helpValue: "DIR",
      exclusive: ["consul", "from", "node"],
    }),
    trust: Flags.string({
      summary: "Public key of a node that you trust, for use with --from: 64 hex digits or a file. Repeatable.",
      helpValue: "KEYS",
      ...repeatable,
      dependsOn: ["from"],
    }),
  };

  async run() {
    const { flags } = await this.parse(ClusterUsage);
    const nowMs = Date.now();
    const isOffline = flags["state-dir"] !== undefined || flags.from !== undefined;
    const given = flags.workload ?? [];
    const isTerminalTable = process.stdout.isTTY && !this.jsonEnabled() && !flags.csv && flags.output === undefined;
    const isNarrowed = given.length > 0 || (flags.by ?? flags.since ?? flags.until) !== undefined;
    // The rows of every period would fill thousands of lines, even in a small cluster.
    const isOverview = isTerminalTable && !isOffline && !isNarrowed;
    const by = parseDimensions(flags.by ?? (isOverview ? "job" : DEFAULT_DIMENSIONS));
    const query = {
      ...(flags.node === undefined ? {} : { node: isOffline ? flags.node : await consulNameOf(flags.node) }),
      fromMs: parseSinceFlag(isOverview ? "this-month" : flags.since, nowMs) ?? 0,
      toMs: parseTimeFlag("--until", flags.until, nowMs) ?? 0,
    };
    const readUsage = async (monthlyTotals: BillQuery["monthlyTotals"]) => {
      if (flags["state-dir"] !== undefined) return readStatementsFromStateDir(flags["state-dir"], query);
      if (flags.from !== undefined)
        return readStatementsFromFile(flags.from, readPublicKeys("--trust", flags.trust ?? []), {
          monthlyTotals,
          ...query,
        });
      return readStatementsFromCluster(flags, {
        monthlyTotals: query.fromMs === 0 ? "never" : monthlyTotals,
        ...query,
      });
    };
    // A monthly total knows only jobs, so an allocation or a single run is looked up in the traffic reports.
    let read = await readUsage(by.includes("allocation") ? "never" : "if-needed");
    let rows = given.length === 0 ? [] : billRows(read, nowMs);
    if (read.months?.length && !given.every((id) => rows.some(({ job, name }) => id === job || id === name))) {
      read = await readUsage("never");
      rows = billRows(read, nowMs);
    }
    const workloads = await this.#resolveWorkloads(given, rows, flags);
    const document = usageDocument(read, by, workloads, nowMs, { withRemainder: flags.remainder });
    if (document.rejected.length > 0) process.exitCode = EXIT.verification;
    if (isOverview) this.log(`Traffic in ${monthName(nowMs)} (UTC), by job:`);
    const text = () => (flags.csv ? `${usageCsv(document)}\r\n` : `${usageTable(document, stdoutTableOptions())}\n`);
    if (flags.output !== undefined) await writeFile(flags.output, this.jsonEnabled() ? exportChunks(document) : text());
    else if (!this.jsonEnabled()) process.stdout.write(flags.csv ? text() : wrapFor(process.stdout, text()));
    if (flags.csv || flags.output !== undefined)
      for (const line of [...missingLines(document), ...document.rejected.map(rejectedReportLine)])
        this.logToStderr(line);
    return flags.output === undefined ? document : undefined;
  }

  override logJson(document: object): void {
    for (const chunk of exportChunks(document)) process.stdout.write(chunk);
  }

  /** Returns the given names and IDs, together with the job IDs that the names stand for. */
  async #resolveWorkloads(names: readonly string[], rows: readonly BillRow[], flags: SourceFlags): Promise<string[]> {
    const workloads: string[] = [];
    for (const given of names) {
      const id = rows.some((row) => isOfWorkload(row, given)) ? given : await resolveWorkloadName(given, flags);
      const ids = id === undefined ? rows.filter(({ name }) => name === given).map(({ job }) => job) : [id];
      if (ids.length === 0) this.logToStderr(printable(`No report has ${given}. ${UNKNOWN_NAME_HINT}`));
      workloads.push(given, ...new Set(ids));
    }
    return workloads;
  }
}

/** Yields the JSON, and then warns if --from could not read it. */
function* exportChunks(document: object): Iterable<string> {
  let sizeBytes = 0;
  for (const chunk of jsonChunks(document)) {
    sizeBytes += Buffer.byteLength(chunk);
    yield chunk;
  }
  if (sizeBytes > MAX_EXPORT_FILE_BYTES)
    printWarning(
      `this export has ${formatBytes(sizeBytes)}, but --from reads at most ${formatBytes(MAX_EXPORT_FILE_BYTES)}. ` +
        "To verify it offline, export a shorter range, or each node with --node.",
    );
}

function monthName(atMs: number): string {
  return new Date(atMs).toLocaleDateString("en-US", { month: "long", year: "numeric", timeZone: "UTC" });
}

function parseDimensions(text: string): Dimension[] {
  const names = text
    .replace(/,\s*$/, "")
    .split(",")
    .map((name) => name.trim().toLowerCase());
  const unknown = names.find((name) => !DIMENSIONS.some((dimension) => dimension === name));
  if (unknown !== undefined)
    throw new UsageError(`--by: ${JSON.stringify(unknown)} is not one of ${DIMENSIONS.join(", ")}`);
  return DIMENSIONS.filter((dimension) => names.includes(dimension));
}
