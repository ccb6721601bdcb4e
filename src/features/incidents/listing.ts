/** Turns the stored documents into the list of incidents that a command or the web page shows. Pure. */
import type { Incident } from "../../beacon/incidents/incident.js";
import type { Signed } from "../../beacon/records/envelope.js";
import type { IncidentRecord, LeaseRecord } from "./store/documents.js";

export interface IncidentQuery {
  /** The query selects the incidents that lasted at or after this time, or else the one with the ID. */
  sinceMs: number;
  id?: string | undefined;
}

export interface IncidentListing {
  /** The ongoing incidents come first, and then the others from newest to oldest. */
  incidents: Incident[];
  /** False if no sidecar records incidents at present. */
  isStored: boolean;
  /** This node holds the lease, or held it last. */
  writer?: string;
}

/** A writer is replaced within a minute. The rest of this time allows for the reader's clock. */
const WRITER_GONE_AFTER_MS = 300_000;

export function isSelected({ id, untilMs = Infinity }: Incident, query: IncidentQuery): boolean {
  return query.id === undefined ? untilMs >= query.sinceMs : id === query.id;
}

/** Without a writer nobody ends an incident, so it is listed as cut short at the lease's last renewal. */
export function listingOf(
  records: readonly Signed<IncidentRecord>[],
  lease: LeaseRecord | undefined,
  query: IncidentQuery,
  nowMs: number,
): IncidentListing {
  const isStored = lease !== undefined && nowMs - lease.writtenAtMs < WRITER_GONE_AFTER_MS;
  const incidents = records
    .map(({ record: { incident, writtenAtMs } }): Incident => {
      if (isStored || incident.untilMs !== undefined) return incident;
      return { ...incident, untilMs: Math.max(writtenAtMs, lease?.writtenAtMs ?? 0), isCutShort: true };
    })
    .filter((one) => isSelected(one, query) && (query.id !== undefined || one.partOf === undefined))
    .sort((a, b) => (b.untilMs ?? Number.MAX_VALUE) - (a.untilMs ?? Number.MAX_VALUE) || b.sinceMs - a.sinceMs);
  return { incidents, isStored, ...(lease && { writer: lease.node }) };
}
