/** Parses the arguments and flags of `silence add`. Each function throws UsageError. */
import { trimAndUnquote } from "../../base/node/setting-text.js";
import { FINDING_KINDS, type FindingKind } from "../../beacon/diagnosis/kinds.js";
import { figureUnitOf } from "../../beacon/diagnosis/silences/figures.js";
import { nearestName } from "../../base/text/nearest-name.js";
import { sanitizeText } from "../../base/fields.js";
import { MAX_REASON_LENGTH } from "../../beacon/silence-codec.js";
import { parseDuration } from "../../runtime/settings/setting-values.js";
import { UsageError } from "../command/failure.js";

const MAX_DURATION_MS = 366 * 86_400_000;

export function parseKind(given: string): FindingKind {
  const text = trimAndUnquote(given).toLowerCase();
  // The status line says "is down" of a node with the kind no-answer.
  const kind = text === "down" ? "no-answer" : FINDING_KINDS.find((one) => one === text);
  if (kind !== undefined) return kind;
  const nearest = nearestName(text, FINDING_KINDS);
  const hint = nearest === undefined ? `The kinds are ${FINDING_KINDS.join(", ")}.` : `Did you mean ${nearest}?`;
  throw new UsageError(`--kind: ${JSON.stringify(given)} is not a kind of fault. ${hint}`);
}

/** Returns the duration in milliseconds, or undefined for a silence without an end. */
export function parseFor(given: string | undefined, isAccepted: boolean): number | undefined {
  if (given === undefined && isAccepted) return undefined;
  if (given === undefined)
    throw new UsageError("Missing flag --for, such as --for 2d. If the fault is normal here, use --accept instead.");
  const ms = parseDuration(trimAndUnquote(given));
  if (ms >= 1_000 && ms <= MAX_DURATION_MS) return Math.round(ms);
  throw new UsageError(
    `--for: ${JSON.stringify(given)} is not a duration from 1s to 366d. Write a number and its unit, such as 90m, 12h or 2d.`,
  );
}

export function parseReason(given = ""): string {
  const text = given.trim();
  if (sanitizeText(text, MAX_REASON_LENGTH) === text) return text;
  throw new UsageError(`--reason must be one line of at most ${MAX_REASON_LENGTH} characters.`);
}

export function parseMeta(given: readonly string[]): Record<string, string> {
  const pairs = given.map((text) => {
    const [, key, value] = /^([\w-]+)=(.+)$/.exec(trimAndUnquote(text)) ?? [];
    if (key !== undefined && value !== undefined && sanitizeText(value, 512) === value) return [key, value] as const;
    throw new UsageError(`--meta: ${JSON.stringify(text)} is not KEY=VALUE, such as lifecycle=spot.`);
  });
  if (new Set(pairs.map(([key]) => key)).size === pairs.length) return Object.fromEntries(pairs);
  throw new UsageError("--meta has the same key twice, and a node must match all. Add one silence for each value.");
}

export const UP_TO_EXAMPLES = { ratio: "30%", us: "200ms", bytes: "1400" } as const;

/** Returns the figure in the unit of its kind. */
export function parseUpTo(given: string, kind: FindingKind): number {
  const unit = figureUnitOf(kind);
  if (unit === undefined)
    throw new UsageError(`--up-to: a fault of the kind ${kind} has no value to limit. Leave the flag out.`);
  const text = trimAndUnquote(given);
  const { value, max, what } = {
    ratio: { value: Number(/^([\d.]+) ?%$/.exec(text)?.[1]) / 100, max: 1, what: "a percentage above 0 and up to 100" },
    us: { value: Math.round(parseDuration(text) * 1_000), max: 3_600e6, what: "a time of up to an hour" },
    bytes: {
      value: Number(/^(\d+(?:,\d{3})?) ?(?:B|bytes)?$/i.exec(text)?.[1]?.replace(",", "")),
      max: 65_535,
      what: "a packet size in bytes",
    },
  }[unit];
  if (value > 0 && value <= max) return Number(value.toPrecision(12));
  throw new UsageError(
    `--up-to: ${JSON.stringify(given)} is not ${what}. For ${kind}, write a value such as ${UP_TO_EXAMPLES[unit]}.`,
  );
}
