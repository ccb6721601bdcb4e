/** Checks the JSON of an incident, which any node can have written. */
import { AGENT_CAUSE_NAMES, type AgentHint } from "../../../beacon/diagnosis/causes/agent-causes.js";
import { RESOURCES, type ShortageHint } from "../../../beacon/diagnosis/causes/shortages.js";
import type { CauseHint, Finding } from "../../../beacon/diagnosis/findings.js";
import { FAULT_LEVELS, FINDING_KINDS, KINDS } from "../../../beacon/diagnosis/kinds.js";
import type { LinkIssue } from "../../../beacon/diagnosis/link-issue.js";
import { FAULT_SCOPES } from "../../../beacon/diagnosis/places.js";
import { PORT_CAUSES } from "../../../beacon/diagnosis/reach/words.js";
import { NODE_CONDITIONS } from "../../../beacon/diagnosis/summary/faults.js";
import { type Incident, INCIDENT_ID_RULE } from "../../../beacon/incidents/incident.js";
import { decodeOutbox } from "../../../beacon/incidents/outbox.js";
import {
  array,
  checked,
  count,
  field,
  lenient,
  object,
  optional,
  string,
  text,
  arrayOrEmpty,
} from "../../../base/json/json-fields.js";
import { type Field, flag, matching, stringEnum, trueOrAbsent } from "../../../base/fields.js";
import { TCP_FAILURES } from "../../../beacon/records/codecs/link-codec.js";

/** A later time has no date with four digits for the year. */
const MAX_TIME_MS = Date.UTC(9_999, 0);

const figure = lenient(checked<number>("a figure", isFigure));
const figureOrZero = field((value) => figure.read(value) ?? 0);
const exactTime = checked<number>("a time", (ms) => isFigure(ms) && ms <= MAX_TIME_MS);
/** A stored time is in Unix milliseconds, and can have a fraction. */
export const time = field((ms) => Math.round(exactTime.read(ms)));
const kind = stringEnum(FINDING_KINDS);
const level = stringEnum(FAULT_LEVELS);
const strings = array(string);

const label = object({ type: stringEnum(["zone", "rack"]), name: text });
const side = object({ label: optional(label), nodes: strings });
const cause = object({
  counter: text,
  device: optional(text),
  peer: optional(text),
  count,
  sinceMs: time,
  untilMs: time,
});
const flow = optional(object({ sourcePort: count, hops: strings, isRejected: trueOrAbsent }));
const failingPorts = field((ports) => [ports].flat().filter(isFigure));
const storedTrace = object({
  node: text,
  peer: text,
  atMs: time,
  port: count,
  failingPorts,
  failing: flow,
  passing: flow,
  bridge: optional(text),
});
const failure = stringEnum(TCP_FAILURES);
const linkEnd = object({ name: text, publicKey: field(() => "") });
const link = object({ kind, level, from: linkEnd, to: linkEnd, lossRatio: figureOrZero });

const HINTS: { [T in CauseHint["type"]]: Field<Omit<Extract<CauseHint, { type: T }>, "type">> } = {
  busy: object({ node: text, kbit: figureOrZero, isSending: flag }),
  agent: object({ cause: stringEnum(AGENT_CAUSE_NAMES), node: text, address: text, witness: text }),
  clock: object({ offsetMs: checked<number>("an offset", Number.isSafeInteger) }),
  group: object({ size: count, named: strings }),
  ports: object({
    cause: stringEnum(PORT_CAUSES),
    group: string,
    address: text,
    port: optional(count),
    isUsed: trueOrAbsent,
    count: optional(count),
  }),
  "new-key": object({}),
  "nomad-client": object({}),
  "target-host": object({ service: text }),
  "all-overdue": object({}),
  "no-peers": object({}),
  "never-worked": object({}),
  starved: object({ p95Us: figureOrZero }),
  shortage: object({ cause: stringEnum(RESOURCES) }),
  stalled: object({ node: text }),
  "unknown-sender": object({ node: text, address: text }),
  server: object({ name: optional(text), address: text, port: count, failure, advertiser: optional(text) }),
  "replies-blocked": object({}),
  quorum: object({ failureTolerance: count }),
  gap: object({ downServers: optional(strings) }),
};

const incidentFields: Field<Incident> = object({
  id: matching(INCIDENT_ID_RULE),
  finding: object({
    kind,
    level,
    scope: stringEnum(FAULT_SCOPES),
    nodes: strings,
    sides: field(readSides),
    counters: optional(arrayOrEmpty(object({ node: text, read: strings, causes: arrayOrEmpty(cause) }))),
    links: count,
    worst: optional(field(readWorstLink)),
    shareRatio: figure,
    traces: optional(arrayOrEmpty(storedTrace)),
    hint: optional(field(readHint)),
  }),
  condition: optional(stringEnum(NODE_CONDITIONS)),
  lostZone: lenient(text),
  service: lenient(text),
  level,
  sinceMs: time,
  untilMs: optional(time),
  isCutShort: trueOrAbsent,
  occurrences: count,
  lastSinceMs: time,
  narrowedAtMs: optional(time),
  partOf: optional(text),
  silence: optional(
    object({
      id: string,
      mode: stringEnum(["silenced", "accepted", "known"]),
      reason: string,
      untilMs: optional(field((ms) => Math.min(count.read(ms), MAX_TIME_MS))),
    }),
  ),
  actions: arrayOrEmpty(object({ atMs: time, node: text, what: text, reason: string, isDryRun: flag })),
  told: field(decodeOutbox),
});

/** A lack of sockets is stored as the kind `too-busy` with its hint, because a reader discards an unknown kind. */
export const storedIncident = field((value): Incident => {
  const incident = incidentFields.read(value);
  const { kind, hint } = incident.finding;
  return kind === "too-busy" && hint?.type === "shortage" ? withKind(incident, "no-sockets") : incident;
});

export function storedFormOf(incident: Incident): Incident {
  return incident.finding.kind === "no-sockets" ? withKind(incident, "too-busy") : incident;
}

function withKind(incident: Incident, kind: Finding["kind"]): Incident {
  return { ...incident, finding: { ...incident.finding, kind } };
}

function readSides(value: unknown): Finding["sides"] {
  const [first, second] = arrayOrEmpty(side).read(value);
  return first && second && [first, second];
}

/** The keys and signers of the link are left out. Every figure and flag is kept, also an unknown one. */
function readWorstLink(value: unknown): LinkIssue {
  const { from, to, lossRatio, ...known } = link.read(value);
  const figures = Object.entries(value as object).filter(
    ([name, one]) => !name.endsWith("Ms") && (typeof one === "boolean" || isFigure(one)),
  );
  const what = KINDS[known.kind].basicKind;
  return { ...Object.fromEntries(figures), ...known, what, from, to, lossRatio, signers: [] };
}

/** A hint of a later release is left out. */
function readHint(value: unknown): CauseHint | undefined {
  const { type } = value as CauseHint;
  if (type === "agent" && !AGENT_CAUSE_NAMES.includes((value as AgentHint).cause)) return undefined;
  if (type === "shortage" && !RESOURCES.includes((value as ShortageHint).cause)) return undefined;
  return typeof type === "string" && Object.hasOwn(HINTS, type)
    ? ({ type, ...HINTS[type].read(value) } as CauseHint)
    : undefined;
}

function isFigure(value: unknown): value is number {
  return typeof value === "number" && value >= 0 && value <= Number.MAX_SAFE_INTEGER;
}
