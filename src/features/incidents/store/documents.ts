/**
 * Defines how incidents and the writer's lease are stored in Consul KV. Each value has the signed bytes for programs
 * and a readable copy for people. The signed payload is JSON, so a later release can add fields.
 */
import type { Incident } from "../../../beacon/incidents/incident.js";
import { textWithWorst } from "../../../beacon/incidents/wording.js";
import * as json from "../../../base/json/json-fields.js";
import { signedDocument, verifyDocument } from "../../../beacon/records/consul-documents.js";
import { type Purpose, type Signed, signRecord } from "../../../beacon/records/envelope.js";
import { type Field, flag, matching, RecordError, type RecordOf, trueOrAbsent } from "../../../base/fields.js";
import { ibrl } from "../../../proto/messages.js";
import type { SigningContext } from "../../../sidecar/self/self.js";
import { storedFormOf, storedIncident, time } from "./incident-codec.js";
import type { NodeTrace } from "../../../beacon/diagnosis/findings.js";
import { omitUndefined } from "../../../base/omit-undefined.js";

export const INCIDENTS_PREFIX = "ibrl/v1/incidents/";
export const MAX_DOCUMENT_BYTES = 4_096;

export function leaseKey(datacenter: string): string {
  return `${INCIDENTS_PREFIX}${datacenter}/writer`;
}

export function listPrefix(datacenter: string): string {
  return `${INCIDENTS_PREFIX}${datacenter}/list/`;
}

/** The key begins with the date, so that Consul's UI lists the incidents by day. */
export function incidentKey(datacenter: string, { id, sinceMs }: Incident): string {
  return `${listPrefix(datacenter)}${isoTime(sinceMs).slice(0, 10)}-${id}`;
}

type Written = RecordOf<typeof written>;

export interface IncidentRecord extends Written {
  /** The writer's own words are signed, so that the readable copy does not depend on the reader's release. */
  text: string;
  incident: Incident;
}

export interface LeaseRecord extends Written {
  canNotify: boolean;
  hasFinding: boolean;
  /** The writer has lately failed to record incidents or to deliver a message. Release 0.4 lacks the field. */
  hasFailed: boolean;
  /** Releases 0.7 to 0.15 sign this. Every writer keeps the roster. */
  keepsRoster?: true;
}

const written = { node: json.text, datacenter: matching(/^[^/]+$/), writtenAtMs: time };
const incidentRecord = json.object({ ...written, text: json.string, incident: storedIncident });
const leaseRecord = json.object({
  ...written,
  canNotify: flag,
  hasFinding: flag,
  hasFailed: flag,
  keepsRoster: trueOrAbsent,
});
export const INCIDENT = jsonPurpose<IncidentRecord>("ibrl/v1/incident", ibrl.v1.PayloadType.INCIDENT, incidentRecord);
export const LEASE = jsonPurpose<LeaseRecord>(
  "ibrl/v1/incident-writer",
  ibrl.v1.PayloadType.INCIDENT_WRITER,
  leaseRecord,
);

export function incidentDocument(incident: Incident, { node, datacenter, identity }: SigningContext, nowMs: number) {
  const record = {
    node,
    datacenter,
    writtenAtMs: nowMs,
    text: textWithWorst(incident),
    incident: storedFormOf(incident),
  };
  return signedDocument("incident", readableIncident(record), signRecord(INCIDENT, record, identity));
}

/** Returns undefined unless the value is a signed incident that belongs under this key. */
export function verifyIncident(key: string, value: Uint8Array): Signed<IncidentRecord> | undefined {
  const result = verifyDocument(INCIDENT, value, "incident", ({ record }) => readableIncident(record));
  if (!result.ok) return undefined;
  const { datacenter, incident } = result.signed.record;
  return key === incidentKey(datacenter, incident) ? result.signed : undefined;
}

export function leaseDocument(
  offer: Omit<LeaseRecord, keyof Written>,
  { node, datacenter, identity }: SigningContext,
  nowMs: number,
): string {
  const record = { node, datacenter, writtenAtMs: nowMs, ...offer };
  return signedDocument("writer", readableLease(record), signRecord(LEASE, record, identity));
}

/** Returns undefined unless the value is a signed lease that belongs under this key. */
export function verifyLease(key: string, value: Uint8Array): Signed<LeaseRecord> | undefined {
  const result = verifyDocument(LEASE, value, "writer", ({ record }) => readableLease(record));
  return result.ok && key === leaseKey(result.signed.record.datacenter) ? result.signed : undefined;
}

/**
 * The result is data, including " (dry run)", so do not reword it. Readers of every release derive it again from the signed
 * record, and reject a document whose copy differs.
 */
function readableIncident({ node, text, incident }: IncidentRecord): object {
  const { id, finding, sinceMs, untilMs, occurrences, actions, silence, partOf = null } = incident;
  return {
    id,
    text,
    level: finding.level,
    since: isoTime(sinceMs),
    until: untilMs === undefined ? null : isoTime(untilMs),
    occurrences,
    // A node can write its own `known` key, so that key must not quiet a watch.
    silenced: silence !== undefined && silence.mode !== "known",
    partOf,
    nomad: actions.map(({ atMs, what, isDryRun }) => `${isoTime(atMs)} ${what}${isDryRun ? " (dry run)" : ""}`),
    writer: node,
  };
}

/** The result is data, for the same reason. */
function readableLease({ node, writtenAtMs, canNotify, hasFinding }: LeaseRecord): object {
  return { node, renewed: isoTime(writtenAtMs), canNotify, hasFinding };
}

function isoTime(ms: number): string {
  return `${new Date(ms).toISOString().slice(0, 19)}Z`;
}

function jsonPurpose<R extends Written>(domain: string, type: number, table: Field<R>): Purpose<R> {
  return {
    domain,
    type,
    // The writer measures the whole document. This limit only keeps a reader from verifying something absurd.
    maxBytes: 1024 * 1024,
    encode: (record) => Buffer.from(JSON.stringify(record)),
    decode: (payload) => table.read(JSON.parse(Buffer.from(payload).toString("utf8"))),
  };
}

const LIST_LIMITS = [128, 64, 32, 16, 8, 4, 2];

/**
 * Cuts an incident down to what every reader accepts. Its details come from the nodes, which can sign anything. Returns
 * the incident as a reader will decode it. Long lists and reasons are cut until its document fits. If that is not
 * enough, or a detail is invalid, it loses its details. Returns undefined if even that fails.
 */
export function fitIncident(incident: Incident, signing: SigningContext, nowMs: number): Incident | undefined {
  const { hint: _hint, counters: _counters, traces: _traces, ...finding } = incident.finding;
  const fit = (form: Incident): Incident | undefined => {
    try {
      const whole = storedIncident.read(JSON.parse(JSON.stringify(form)));
      for (const limit of LIST_LIMITS) {
        const cut = cutTo(whole, limit);
        if (Buffer.byteLength(incidentDocument(cut, signing, nowMs)) <= MAX_DOCUMENT_BYTES) return cut;
      }
    } catch (error) {
      if (!(error instanceof RecordError)) throw error;
    }
    return undefined;
  };
  return fit(incident) ?? fit({ ...incident, finding });
}

function cutTo(incident: Incident, limit: number): Incident {
  const { finding, silence, actions } = incident;
  const cutNodes = <T extends { nodes: readonly string[] }>(of: T): T => ({ ...of, nodes: of.nodes.slice(0, limit) });
  const cutReason = <T extends { reason: string }>(of: T): T =>
    of.reason.length > limit * 8 ? { ...of, reason: `${of.reason.slice(0, limit * 8 - 1)}…` } : of;
  // The last hops matter most, so a long trace first loses its passing flow, and then all but its last address.
  const cutTrace = (whole: NodeTrace): NodeTrace => {
    const { passing: _, failing, ...trace } = whole;
    const hops = failing?.hops.map((hop, i, all) => (limit > 4 || i === all.length - 1 ? hop : "...")) ?? [];
    return failing === undefined ? trace : { ...trace, failing: { ...failing, hops } };
  };
  const traces = limit > 8 ? finding.traces : finding.traces?.map(cutTrace);
  const sides = finding.sides && ([cutNodes(finding.sides[0]), cutNodes(finding.sides[1])] as const);
  const counters = finding.counters
    ?.slice(0, limit / 2)
    .map((one) => ({ ...one, causes: one.causes.slice(0, limit / 2) }));
  return {
    ...incident,
    finding: { ...cutNodes(finding), ...omitUndefined({ sides, counters, traces }) },
    ...omitUndefined({ silence: silence && cutReason(silence) }),
    actions: actions.slice(-limit).map(cutReason),
  };
}
