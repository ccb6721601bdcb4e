/** Checks the JSON of an incident, which any node can have written, and cuts an incident down to its size limit. */
import {
  asObject,
  type JsonObject,
  readCount,
  readObjects,
  readString,
  readStrings,
  readText,
  ShapeError,
} from "../../../agents/json.js";
import type { BoundarySide } from "../../../beacon/diagnosis/boundaries.js";
import type { NodeCounters } from "../../../beacon/diagnosis/causes/words.js";
import type { CauseHint, Finding, NodeTrace } from "../../../beacon/diagnosis/findings.js";
import { FAULT_LEVELS, FINDING_KINDS, KINDS } from "../../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../../beacon/diagnosis/link-issue.js";
import { FAULT_SCOPES } from "../../../beacon/diagnosis/places.js";
import { type Incident, INCIDENT_ID_RULE, NODE_CONDITIONS } from "../../../beacon/incidents/incident.js";
import { decodeTold } from "../../../beacon/incidents/told.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { TCP_FAILURES } from "../../../beacon/records/link-codec.js";

/** With its signature, in base64 and beside its readable copy, an incident of this size stays below 4 kB. */
const MAX_JSON_BYTES = 1_700;
/** A later time has no date with four digits for the year. */
const MAX_TIME_MS = Date.UTC(9_999, 0);

/** Throws ShapeError. */
export function decodeIncident(value: unknown): Incident {
  const from = asObject(value, "incident");
  const id = readText(from, "id");
  if (!INCIDENT_ID_RULE.test(id)) throw new ShapeError("id is not an ID");
  return omitUndefined({
    id,
    finding: decodeFinding(asObject(from["finding"], "finding")),
    condition: optional(from, "condition", oneOf(NODE_CONDITIONS)),
    level: oneOf(FAULT_LEVELS)(from, "level"),
    sinceMs: readTime(from, "sinceMs"),
    untilMs: optional(from, "untilMs", readTime),
    isCutShort: from["isCutShort"] === true || undefined,
    occurrences: readCount(from, "occurrences"),
    lastSinceMs: readTime(from, "lastSinceMs"),
    narrowedAtMs: optional(from, "narrowedAtMs", readTime),
    partOf: optional(from, "partOf", readText),
    silence: optional(from, "silence", nested(decodeSilence)),
    actions: readObjects(from, "actions").map((action) => ({
      atMs: readTime(action, "atMs"),
      node: readText(action, "node"),
      what: readText(action, "what"),
      reason: readString(action, "reason"),
      isDryRun: action["isDryRun"] === true,
    })),
    told: decodeTold(from["told"]),
  });
}

/** Returns the incident as a reader will decode it. Long lists of nodes and long reasons are cut until it fits. */
export function fitIncident(incident: Incident): Incident {
  const whole = decodeIncident(JSON.parse(JSON.stringify(incident)));
  let fitted = whole;
  for (let limit = 128; limit >= 2 && Buffer.byteLength(JSON.stringify(fitted)) > MAX_JSON_BYTES; limit /= 2)
    fitted = cutTo(whole, limit);
  return fitted;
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

function decodeFinding(from: JsonObject): Finding {
  const [first, second] = readObjects(from, "sides").map(decodeSide);
  return omitUndefined({
    kind: oneOf(FINDING_KINDS)(from, "kind"),
    level: oneOf(FAULT_LEVELS)(from, "level"),
    scope: oneOf(FAULT_SCOPES)(from, "scope"),
    nodes: readStrings(from, "nodes"),
    sides: first && second && ([first, second] as const),
    counters: optional(from, "counters", readObjects)?.map(decodeCounters),
    links: readCount(from, "links"),
    worst: optional(from, "worst", nested(decodeWorstLink)),
    shareRatio: figureOf(from["shareRatio"]),
    traces: optional(from, "traces", readObjects)?.map(decodeTrace),
    hint: optional(from, "hint", nested(decodeHint)),
  });
}

function decodeCounters(from: JsonObject): NodeCounters {
  const causes = readObjects(from, "causes").map((cause) =>
    omitUndefined({
      counter: readText(cause, "counter"),
      device: optional(cause, "device", readText),
      count: readCount(cause, "count"),
      sinceMs: readTime(cause, "sinceMs"),
      untilMs: readTime(cause, "untilMs"),
    }),
  );
  return { node: readText(from, "node"), read: readStrings(from, "read"), causes };
}

function decodeTrace(from: JsonObject): NodeTrace {
  const flow = nested((one) =>
    omitUndefined({
      sourcePort: readCount(one, "sourcePort"),
      hops: readStrings(one, "hops"),
      isRejected: one["isRejected"] === true || undefined,
    }),
  );
  return omitUndefined({
    node: readText(from, "node"),
    peer: readText(from, "peer"),
    atMs: readTime(from, "atMs"),
    port: readCount(from, "port"),
    failingPorts: [from["failingPorts"]].flat().flatMap((port) => figureOf(port) ?? []),
    failing: optional(from, "failing", flow),
    passing: optional(from, "passing", flow),
  });
}

function decodeSide(from: JsonObject): BoundarySide {
  const decodeLabel = (label: JsonObject) => ({
    type: oneOf(["zone", "rack"] as const)(label, "type"),
    name: readText(label, "name"),
  });
  return omitUndefined({ label: optional(from, "label", nested(decodeLabel)), nodes: readStrings(from, "nodes") });
}

/** The keys and signers of the link are left out. Every figure and flag is kept, also an unknown one. */
function decodeWorstLink(from: JsonObject): LinkIssue {
  const kind = oneOf(FINDING_KINDS)(from, "kind");
  const end = nested((node) => ({ name: readText(node, "name"), publicKey: "" }));
  const isKept = ([name, value]: [string, unknown]): boolean =>
    !name.endsWith("Ms") && (typeof value === "boolean" || figureOf(value) !== undefined);
  return {
    ...Object.fromEntries(Object.entries(from).filter(isKept)),
    kind,
    level: oneOf(FAULT_LEVELS)(from, "level"),
    what: KINDS[kind].release02,
    from: end(from, "from"),
    to: end(from, "to"),
    lossRatio: figureOf(from["lossRatio"]) ?? 0,
    signers: [],
  };
}

function decodeHint(from: JsonObject): CauseHint | undefined {
  const { type } = from;
  if (type === "busy")
    return {
      type,
      node: readText(from, "node"),
      kbit: figureOf(from["kbit"]) ?? 0,
      isSending: from["isSending"] === true,
    };
  if (type === "stalled") return { type, node: readText(from, "node") };
  if (type === "unknown-sender") return { type, node: readText(from, "node"), address: readText(from, "address") };
  if (type === "server")
    return omitUndefined({
      type: "server" as const,
      name: optional(from, "name", readText),
      address: readText(from, "address"),
      port: readCount(from, "port"),
      failure: oneOf(TCP_FAILURES)(from, "failure"),
    });
  return type === "replies-blocked" ? { type } : undefined;
}

function decodeSilence(from: JsonObject): NonNullable<Incident["silence"]> {
  return omitUndefined({
    id: readString(from, "id"),
    mode: oneOf(["silenced", "accepted", "known"] as const)(from, "mode"),
    reason: readString(from, "reason"),
    untilMs: optional(from, "untilMs", (fields, name) => Math.min(readCount(fields, name), MAX_TIME_MS)),
  });
}

/** Reads a time in Unix milliseconds, which can have a fraction. Throws ShapeError. */
export function readTime(from: JsonObject, name: string): number {
  const ms = figureOf(from[name]);
  if (ms === undefined || ms > MAX_TIME_MS) throw new ShapeError(`${name} is not a time`);
  return Math.round(ms);
}

function figureOf(value: unknown): number | undefined {
  return typeof value === "number" && value >= 0 && value <= Number.MAX_SAFE_INTEGER ? value : undefined;
}

type Reader<T> = (from: JsonObject, name: string) => T;

function optional<T>(from: JsonObject, name: string, read: Reader<T>): T | undefined {
  return from[name] === undefined ? undefined : read(from, name);
}

function nested<T>(decode: (from: JsonObject) => T): Reader<T> {
  return (from, name) => decode(asObject(from[name], name));
}

function oneOf<T extends string>(values: readonly T[]): Reader<T> {
  return (from, name) => {
    const value = values.find((known) => known === from[name]);
    if (value === undefined) throw new ShapeError(`${name} is not one of ${values.join(", ")}`);
    return value;
  };
}
