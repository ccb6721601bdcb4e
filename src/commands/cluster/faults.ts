import { Args, Flags } from "@oclif/core";
import { type ClusterHealth, clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import { linkIssueText } from "../../beacon/diagnosis/wording.js";
import { INCIDENT_ID_RULE, type Incident, KEEP_MS } from "../../beacon/incidents/incident.js";
import { returnsText } from "../../beacon/incidents/wording.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { ReadingCommand } from "../../cli/listings/reading-command.js";
import { findNodeName, selectNodes } from "../../cli/sources/choose-nodes.js";
import { failOnFlag, sourceFlags, watchFlags } from "../../cli/command/flags/flags.js";
import { type ReadingFlags, type readingFlags } from "../../cli/listings/listing-flags.js";
import { type ReadIncidents, readIncidents } from "../../cli/sources/incident-source.js";
import { toPlacementSource } from "../../cli/sources/placement-source.js";
import { type Columns, layOutTable, type TableOptions, renderTableWithNotes } from "../../cli/terminal/columns.js";
import { printable } from "../../cli/terminal/printable.js";
import { formatIsoTime } from "../../cli/terminal/format-values.js";
import { incidentLines, signerOf } from "../../cli/faults/incident.js";
import {
  listedFault,
  involvesNode,
  listFaults,
  type ListedFault,
  presentIfWorse,
} from "../../cli/faults/fault-list.js";
import { withZoneRows } from "../../cli/faults/zone-rows.js";
import { documentHeader } from "../../cli/faults/outages.js";
import { EligibilityActions, actionTable } from "../../cli/faults/eligibility-actions.js";
import { DAY_MS, formatSinceUtc, formatUtcTime } from "../../base/text/time-text.js";
import { parseSinceFlag } from "../../cli/command/flags/time-flag.js";
import { withNomadName } from "../../cli/sources/nomad-names.js";

export default class ClusterFaults extends ReadingCommand {
  static override summary = "List recent network faults, incidents and moved allocations.";
  static override description =
    "Ongoing faults come first, followed by past faults from newest to oldest. " +
    "Each row shows where the fault is, when it began and ended (UTC), and its worst measurements. " +
    "A fault that returns within 30 minutes stays one incident, with one ID.\n\n" +
    "LEVEL is bad (raises an alert), degraded (worth checking) or info (a single interruption of a few " +
    "seconds).\n\n" +
    "If the setting --nomad-eligibility is on, the list names the nodes that IBRL has made ineligible. " +
    "A second table shows what IBRL did in Nomad, and what IBRL declined to do.\n\n" +
    "Consul stores each incident for 30 days. " +
    "A row without an ID comes from the nodes' signed records, which cover 24 hours.";
  static override examples = this.examplesWith("", "node-3", "--since 30d", "--id 3f9a1c07", "--watch", "--json");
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
        "long ago (90m, 6h, 30d).",
      helpValue: "TIME",
    }),
    id: Flags.string({
      summary: "Show one incident, with its worst values and what was done in Nomad.",
      helpValue: "ID",
      exclusive: ["since"],
    }),
  };

  async run() {
    const { args, flags } = await this.parse(ClusterFaults);
    if (flags.id !== undefined && args.node !== undefined) throw new UsageError("Give a node or --id, not both.");
    if (flags.id !== undefined) return this.#showOne(flags.id.trim().toLowerCase(), flags);
    const sinceMs = parseSinceFlag(flags.since, Date.now());
    const fromMs = (): number => sinceMs ?? Date.now() - DAY_MS;
    const isOverADay = Date.now() - fromMs() > DAY_MS + 60_000;
    const actions = new EligibilityActions();
    let stored: ReadIncidents | undefined;
    const select = (nodes: readonly NodeView[], verdict: ClusterHealth) => {
      const all = listFaults(verdict, stored?.incidents);
      const node = args.node === undefined ? undefined : resolveNodeName(args.node, nodes, all);
      const faults = all.filter(
        (fault) => (node === undefined || involvesNode(fault, node)) && (fault.untilMs ?? Infinity) >= (sinceMs ?? 0),
      );
      const done = actions.since(fromMs())?.filter((action) => node === undefined || action.node === node);
      return { faults, actions: done ?? null };
    };
    const noFaultText = (): string => {
      const isRecent = sinceMs === undefined || (isOverADay && stored?.isStored !== true);
      const when = isRecent
        ? "in the last 24 hours"
        : `since ${formatUtcTime(Math.max(sinceMs, Date.now() - KEEP_MS), Date.now())} UTC`;
      return `No fault ${args.node === undefined ? "" : `of ${printable(args.node)} `}${when}.`;
    };
    const notes = new Set<string>();
    return this.readAndPrint(
      { ...flags, sort: "name" },
      {
        readAlongside: async (source) => {
          const reading = readIncidents(source, { sinceMs: fromMs() });
          await actions.read((await toPlacementSource(source)).stored);
          stored = await reading;
          for (const note of notesOn(stored, Date.now() - fromMs()).filter((one) => !notes.has(one))) {
            notes.add(note);
            this.logToStderr(note);
          }
        },
        incidents: () => stored?.incidents ?? [],
        check: async (nodes) => {
          if (args.node === undefined) return;
          args.node = await withNomadName(nodes, args.node);
          select(nodes, clusterHealthOf({ nodes, silent: [], nowMs: Date.now() }));
        },
        text: (nodes, options) => {
          const { faults, actions: done } = select(nodes, options.verdict);
          const first =
            faults.length === 0
              ? `${noFaultText()}${justStartedText(nodes)}`
              : faultTable(faults, stored?.incidents ?? [], options);
          // During a Consul outage the status line already explains why the read failed.
          const problem = options.verdict.silent.length === 0 ? actions.problem : undefined;
          const second = done?.length ? actionTable(done, chooseTimeFormatter(options), options) : problem;
          return [first, actions.lines().join("\n"), second].filter(Boolean).join("\n\n");
        },
        document: (nodes, silent, verdict) => ({
          ...documentHeader(silent),
          ...select(nodes, verdict),
          nomad: actions.status,
        }),
      },
    );
  }

  #showOne(id: string, flags: Omit<ReadingFlags, "sort">) {
    if (!INCIDENT_ID_RULE.test(id))
      throw new UsageError(
        `--id: ${JSON.stringify(id)} is not an ID. An ID has eight hexadecimal digits, as in 3f9a1c07.`,
      );
    let stored: ReadIncidents | undefined;
    const find = (nodes: readonly NodeView[]) => {
      const [incident, signed] = [stored?.incidents[0], stored?.records.get(id)];
      if (incident !== undefined && signed !== undefined) return { incident, signer: signerOf(signed, nodes) };
      const cause = stored && notesOn(stored, KEEP_MS)[0];
      const advice = cause ?? "`hypercore cluster faults --since 30d` lists all incidents.";
      throw new CommandError("not-found", `No incident has the ID ${id}. ${advice}`);
    };
    return this.readAndPrint(
      { ...flags, sort: "name" },
      {
        readAlongside: async (source) => void (stored = await readIncidents(source, { sinceMs: 0, id })),
        incidents: () => stored?.incidents ?? [],
        check: async (nodes) => void find(nodes),
        text: (nodes, options) => {
          const { incident, signer } = find(nodes);
          const timeText = chooseTimeFormatter(options);
          const actions = incident.actions.toReversed();
          const table = actions.length === 0 ? [] : ["", actionTable(actions, timeText, options)];
          return [...incidentLines(incident, signer, options.verdict, timeText), ...table].join("\n");
        },
        document: (nodes, silent) => {
          const { incident, signer } = find(nodes);
          const actions = incident.actions.toReversed();
          return { ...documentHeader(silent), faults: [listedFault(incident)], actions, signer };
        },
      },
    );
  }
}

/** In the cluster's first hour, an empty list must not pass for a good day. */
function justStartedText(nodes: readonly NodeView[]): string {
  const reports = nodes.flatMap(({ state }) => state?.record.links ?? []);
  if (reports.length === 0) return "";
  const sinceMs = reports.reduce((first, { watchedSinceMs = 0 }) => Math.min(first, watchedSinceMs), Date.now());
  return Date.now() - sinceMs < DAY_MS / 24
    ? ` The links have been probed ${formatSinceUtc(sinceMs, Date.now())}.`
    : "";
}

/** Returns the reasons why a list that goes back by `spanMs` may lack incidents. */
function notesOn({ problem, invalidKeys, isStored }: ReadIncidents, spanMs: number): string[] {
  const isBeyond = (limitMs: number): boolean => problem === undefined && spanMs > limitMs + 60_000;
  return [
    problem !== undefined && `Cannot read the stored incidents: ${problem}`,
    invalidKeys.length > 0 &&
      `Skipped these keys, because they do not contain a signed incident: ${invalidKeys.slice(0, 3).join(", ")}.`,
    isStored && isBeyond(KEEP_MS) && "Incidents are kept for 30 days.",
    !isStored && isBeyond(DAY_MS) && "Faults are kept for 24 hours, because no sidecar records incidents.",
  ].flatMap((note) => (note === false ? [] : printable(note)));
}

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

function faultTable(
  faults: readonly ListedFault[],
  incidents: readonly Incident[],
  options: TableOptions & { verdict: ClusterHealth },
): string {
  const worstCell = ({ id, worst }: ListedFault): string => {
    const present = presentIfWorse(
      incidents.find((one) => one.id === id),
      options.verdict,
    );
    return present === undefined ? worst || "-" : `now ${linkIssueText(present)}`;
  };
  const timeText = chooseTimeFormatter(options);
  // A program may be parsing the times in a pipe.
  const about = ({ approximate }: ListedFault): string => (approximate && options.columns !== Infinity ? "about " : "");
  const columns: Columns<ListedFault> = {
    since: {
      heading: "SINCE (UTC)",
      isLeftAligned: true,
      cell: (fault) => (fault.sinceMs === null ? "-" : about(fault) + timeText(fault.sinceMs)),
    },
    until: {
      isLeftAligned: true,
      cell: (fault) => (fault.untilMs === null ? "now" : about(fault) + timeText(fault.untilMs)),
    },
    level: {
      isLeftAligned: true,
      dropOrder: 1,
      color: (_, { level, untilMs, silence }) =>
        untilMs !== null ? undefined : silence ? 90 : level === "bad" ? 31 : 33,
    },
    text: {
      heading: "FAULT",
      isLeftAligned: true,
      shrinkOrder: 2,
      wraps: true,
      cell: faultCell,
      color: (_, { silence }) => (silence ? 90 : undefined),
    },
    worst: { isLeftAligned: true, shrinkOrder: 1, cell: worstCell },
    id: { isLeftAligned: true, cell: ({ id }) => id ?? undefined },
  };
  return renderTableWithNotes(layOutTable(columns, withZoneRows(faults, incidents, options.verdict), options));
}

/** The text of an ended fault counts its returns itself. */
function faultCell(fault: ListedFault): string {
  const returns = fault.untilMs === null ? returnsText(fault, Date.now()) : undefined;
  return [fault.text, ...[returns, fault.silence?.text].flatMap((note) => (note ? `(${note})` : []))].join(" ");
}
