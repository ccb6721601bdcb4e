import { Args, Flags } from "@oclif/core";
import { type Incident, INCIDENT_ID_RULE } from "../../beacon/incidents/incident.js";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { readIncidents } from "../../cli/sources/incident-source.js";
import { type ClusterSource, withSource, readWithVerdict } from "../../cli/sources/source.js";
import { reportDocument } from "../../cli/faults/report-document.js";
import { reportText } from "../../cli/faults/report.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";

export default class ClusterReport extends PlainCommand {
  static override summary = "Write a report on an incident or the present faults, for a ticket.";
  static override description =
    "The report is one page of plain text for a network team or a provider. " +
    "The report lists times in UTC, addresses, loss, ports, counters and hops, and explains how IBRL measured " +
    "them. The report contains no secrets.\n\n" +
    "If you use --json without an ID, the output also has each node's signed record. " +
    "A signed record names the node's workloads.";
  static override examples = this.examplesWith("> report.txt", "3f9a1c07", "--json");
  static override args = {
    id: Args.string({ description: "ID of an incident, as `hypercore cluster faults` lists it." }),
  };
  static override flags = {
    ...sourceFlags,
    id: Flags.string({ summary: "Same as the argument ID.", helpValue: "ID" }),
  };

  async run() {
    const { args, flags } = await this.parse(ClusterReport);
    const id = args.id?.trim().toLowerCase();
    if (id !== undefined && !INCIDENT_ID_RULE.test(id))
      throw new UsageError(
        `${JSON.stringify(args.id)} is not an ID. An ID has eight hexadecimal digits, as in 3f9a1c07.`,
      );
    return withSource(flags, async (source) => {
      const { nodes, verdict, nowMs } = await readWithVerdict(source);
      const faults = id === undefined ? verdict.faults : [await findIncident(source, id)];
      const inputs = { nodes, verdict, faults, nowMs };
      return this.show(reportDocument(inputs), () => reportText(inputs, stdoutTableOptions().columns));
    });
  }
}

async function findIncident(source: ClusterSource, id: string): Promise<Incident> {
  const { incidents, problem } = await readIncidents(source, { sinceMs: 0, id });
  if (incidents[0] !== undefined) return incidents[0];
  const advice =
    problem === undefined
      ? "`hypercore cluster faults --since 30d` lists all incidents."
      : `Cannot read the stored incidents: ${problem}`;
  throw new CommandError("not-found", `No incident has the ID ${id}. ${advice}`);
}
