/**
 * Stores a silence as a JSON document in Consul KV, where an operator can read it. The document is not signed, so only
 * Consul's ACLs protect it. Pure.
 */
import { createHash } from "node:crypto";
import * as json from "./json/json-fields.js";
import { omitUndefined } from "./omit-undefined.js";
import { sanitizeText, stringEnum, matching } from "./records/fields.js";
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

const storedSilence = json.object({
  v: json.checked("version 1", (version) => version === 1),
  mode: stringEnum(["silenced", "accepted"]),
  kind: json.checked<string>("a kind", isText),
  upTo: json.optional(json.number),
  until: json.optional(matching(/^\d{4}-/)),
  reason: json.optional(json.string),
});

/** Returns undefined if the text is not a valid silence, so that a damaged one hides nothing. */
export function decodeSilence(text: string): Silence | undefined {
  try {
    const fields = JSON.parse(text) as Record<string, unknown>;
    const { mode, kind, upTo, until, reason = "" } = storedSilence.read(fields);
    const target = decodeTarget(fields);
    const untilMs = until === undefined ? undefined : Date.parse(until);
    if (target === undefined || Number.isNaN(untilMs) || (until === undefined && mode !== "accepted")) return undefined;
    const id = silenceId(target, kind);
    return omitUndefined({ id, mode, target, kind, upTo, untilMs, reason: sanitizeText(reason, MAX_REASON_LENGTH) });
  } catch {
    return undefined;
  }
}

function decodeTarget({ node, link, meta, cluster }: Record<string, unknown>): SilenceTarget | undefined {
  if ([node, link, meta, cluster].filter((one) => one !== undefined).length !== 1) return undefined;
  if (isText(node)) return { node };
  if (Array.isArray(link)) {
    const [a, b, ...more] = link as unknown[];
    return isText(a) && isText(b) && a !== b && more.length === 0 ? { link: a < b ? [a, b] : [b, a] } : undefined;
  }
  if (typeof meta === "object" && meta !== null) {
    const pairs = Object.entries(meta);
    return pairs.length > 0 && pairs.flat().every(isText) ? { meta: Object.fromEntries(pairs) } : undefined;
  }
  return cluster === true ? { cluster } : undefined;
}

function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "" && sanitizeText(value, 512) === value;
}
