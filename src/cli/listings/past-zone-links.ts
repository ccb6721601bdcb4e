/** Renders `cluster links --by zone --at TIME` as text and as JSON (schemas/cluster-links-by-zone.schema.json). */
import { contains, type Period } from "../../base/period.js";
import { DAY_MS, formatDatedUtcTime, formatUtcTime } from "../../base/text/time-text.js";
import { type Incident, KEEP_MS } from "../../beacon/incidents/incident.js";
import type { ZoneLinks } from "../../beacon/quality/zones/zone-links.js";
import { stepsOf } from "../../features/zone-history/day.js";
import { measuredPeriodsOf, STEP_MS } from "../../features/zone-history/step.js";
import { listedFault } from "../faults/fault-list.js";
import { readIncidents } from "../sources/incident-source.js";
import type { ClusterSource } from "../sources/source.js";
import { type ReadDay, readZoneHistoryDay } from "../sources/zone-history-source.js";
import { type Columns, layOutTable, renderTableWithNotes, type TableOptions } from "../terminal/columns.js";
import { formatIsoTime } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { wrapWords } from "../terminal/wrap.js";
import { zoneLinksDocument, zoneLinksTable } from "./zone-links.js";

export interface PastZoneLinks {
  atMs: number;
  /** The measured period that contains the time. Undefined if there is no data. */
  period: Period | undefined;
  pairs: readonly ZoneLinks[];
  /** The incidents of that period or, without data, of the five minutes. Undefined if they could not be read. */
  incidents: readonly Incident[] | undefined;
  warnings: string[];
}

/** With the default settings, a time is stored at most this much later. */
const STORED_WITHIN_MS = STEP_MS + 150_000;

/** Rejects with ApiError, ConsulError or CommandError. */
export async function readPastZoneLinks(source: ClusterSource, atMs: number): Promise<PastZoneLinks> {
  const [stored, { incidents, problem }] = await Promise.all([
    readZoneHistoryDay(source, atMs),
    readIncidents(source, { sinceMs: Math.floor(atMs / DAY_MS) * DAY_MS }),
  ]);
  const step = stored.day && stepsOf(stored.day).find((one) => contains(one, atMs));
  const period = step && measuredPeriodsOf(step).find((one) => contains(one, atMs));
  const stepStartMs = Math.floor(atMs / STEP_MS) * STEP_MS;
  const { sinceMs, untilMs } = period ?? { sinceMs: stepStartMs, untilMs: stepStartMs + STEP_MS };
  const ofPeriod = incidents.filter((one) => one.sinceMs < untilMs && (one.untilMs ?? Infinity) >= sinceMs);
  return {
    atMs,
    period,
    pairs: (period && step?.pairs) ?? [],
    incidents: problem !== undefined && ofPeriod.length === 0 ? undefined : ofPeriod,
    warnings: warningsOf(stored, problem),
  };
}

function warningsOf({ invalidKey, problem }: ReadDay, incidentsProblem: string | undefined): string[] {
  return [
    invalidKey && `Skipped ${invalidKey} in Consul KV, because it fails verification.`,
    problem && `The sidecar cannot read the zones' history, so it may lack this time: ${problem}`,
    incidentsProblem && `Cannot read the stored incidents: ${incidentsProblem}`,
  ].flatMap((warning) => (warning ? printable(warning) : []));
}

/** Renders the text without a trailing newline. */
export function pastZoneLinksText(past: PastZoneLinks, options: TableOptions, nowMs: number): string {
  const { atMs, period, pairs, incidents } = past;
  const dated = (ms: number): string => formatUtcTime(ms, Infinity);
  const links =
    period === undefined
      ? wrapWords(`No data for ${dated(atMs)} UTC. ${noDataReason(past, nowMs)}`.trim(), options.columns).join("\n")
      : `From ${dated(period.sinceMs)} to ${formatDatedUtcTime(period.untilMs, period.sinceMs)} UTC:\n` +
        zoneLinksTable(pairs, options);
  if (incidents === undefined || (incidents.length === 0 && nowMs - atMs > KEEP_MS)) return links;
  if (incidents.length === 0) return `${links}\n\nNo incident is recorded for that time.`;
  return `${links}\n\nIncidents of that time:\n${incidentTable(incidents, atMs, options)}`;
}

function noDataReason({ atMs, warnings }: PastZoneLinks, nowMs: number): string {
  if (warnings.length > 0) return "";
  if (nowMs - atMs > KEEP_MS) return "The history is kept for 30 days.";
  if (nowMs - atMs < STORED_WITHIN_MS)
    return "The last seven minutes may not be stored yet. For the present values, leave out --at.";
  return "Either Consul was down then, or IBRL was not yet recording this history.";
}

function incidentTable(incidents: readonly Incident[], atMs: number, options: TableOptions): string {
  const timeText = (ms: number | null, absent: string): string => {
    if (ms === null) return absent;
    return options.columns === Infinity ? formatIsoTime(ms) : formatDatedUtcTime(ms, atMs);
  };
  const columns: Columns<ReturnType<typeof listedFault>> = {
    since: { heading: "SINCE (UTC)", isLeftAligned: true, cell: ({ sinceMs }) => timeText(sinceMs, "-") },
    until: { isLeftAligned: true, cell: ({ untilMs }) => timeText(untilMs, "now") },
    text: { heading: "FAULT", isLeftAligned: true, shrinkOrder: 2, wraps: true },
    worst: { isLeftAligned: true, shrinkOrder: 1, cell: ({ worst }) => worst || undefined },
    id: { isLeftAligned: true, cell: ({ id }) => id ?? undefined },
  };
  return renderTableWithNotes(layOutTable(columns, incidents.map(listedFault), options));
}

export function pastZoneLinksDocument({ atMs, period, pairs, incidents, warnings }: PastZoneLinks) {
  return {
    ...zoneLinksDocument(pairs),
    atMs,
    period: period ?? null,
    faults: incidents?.map(listedFault) ?? null,
    ...(warnings.length > 0 && { warnings }),
  };
}
