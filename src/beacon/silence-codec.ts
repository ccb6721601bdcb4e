/**
 * Stores a silence as a JSON document in Consul KV, where an operator can read it. The document is not signed, so only
 * Consul's ACLs protect it. Pure.
 */
import { createHash } from "node:crypto";
import * as json from "../base/json/json-fields.js";
import { omitUndefined } from "../base/omit-undefined.js";
import { sanitizeText, stringEnum, matching } from "../base/fields.js";
import type { Silence, SilenceTarget } from "./silence.js";

export const MAX_REASON_LENGTH = 200;
export const MAX_SILENCE_BYTES = 2_048;

/** The policy of a sidecar can read below this prefix, and cannot write there. */
export function silencesPrefix(datacenter: string): string {
  return `ibrl/v1/silences/${datacenter}/`;
}

export function silenceId(target: SilenceTarget, kind: string): string {
  const parts = "meta" in target ? { meta: Object.entries(target.meta).sort(([a], [b]) => (a < b ? -1 : 1)) } : target;
  return createHash("sha256")
    .update(JSON.stringify([parts, kind]))
    .digest("hex")
    .slice(0, 8);
}

export function encodeSilence({ mode, target, kind, upTo, untilMs, reason }: Silence): string {
  const until = untilMs === undefined ? undefined : new Date(untilMs).toISOString();
  return JSON.stringify({ v: 1, mode, ...target, kind, upTo, until, reason }, null, 1);
}

const plainText = json.checked<string>("a plain text", (value) => sanitizeText(json.text.read(value), 512) === value);
const linkEnds = json.checked<string[]>("two nodes", (ends) => new Set(json.array(plainText, 2).read(ends)).size === 2);
const nodeMeta = json.checked("metadata", (meta) => {
  const keysAndValues = Object.entries(json.anyObject.read(meta)).flat();
  return json.array(plainText).read(keysAndValues).length > 0;
});
/** A valid silence has exactly one of these. */
const targets = json.object({
  node: json.optional(plainText),
  link: json.optional(json.mapped(linkEnds, (ends) => ends.toSorted())),
  meta: json.optional(nodeMeta),
  cluster: json.optional(json.checked("true", (value) => value === true)),
});

const storedSilence = json.object({
  targets: json.at("", targets),
  mode: stringEnum(["silenced", "accepted"]),
  kind: plainText,
  upTo: json.optional(json.number),
  until: json.optional(matching(/^\d{4}-/)),
  reason: json.optional(json.string),
});

/** Returns undefined if the text is not a valid silence, so that a damaged one hides nothing. */
export function decodeSilence(text: string): Silence | undefined {
  const stored = json.parse(text, json.versioned(storedSilence));
  if (stored === undefined || Object.keys(stored.targets).length !== 1) return undefined;
  const { mode, kind, upTo, until, reason = "" } = stored;
  const target = stored.targets as SilenceTarget;
  const untilMs = until === undefined ? undefined : Date.parse(until);
  if (Number.isNaN(untilMs) || (until === undefined && mode !== "accepted")) return undefined;
  const id = silenceId(target, kind);
  return omitUndefined({ id, mode, target, kind, upTo, untilMs, reason: sanitizeText(reason, MAX_REASON_LENGTH) });
}
