/** Parses prices in dollars per GB (10^9 bytes), GiB, TB or TiB into whole micro-dollars per GB. */
import { MAX_QUANTITY_CHARS, refuseLongQuantity, SettingsError, trimAndUnquote } from "../../base/node/setting-text.js";
import type { Reading } from "./reading.js";
import { MAX_PRICE_MICRO_USD_PER_GB } from "../../beacon/records/codecs/beacon-codec.js";

/** A price source is a constant, a schedule or a script. */
export interface PriceSource {
  /** True if the operator has not set a price. */
  isDefault?: boolean;
  /** Returns the current price in micro-dollars per GB. */
  read(): Reading<number>;
  /** Does the source's background work until the signal aborts. Never rejects. */
  run?(signal: AbortSignal): Promise<void>;
}

const GB_PER_UNIT: Readonly<Record<string, number>> = { gb: 1, gib: 2 ** 30 / 1e9, tb: 1_000, tib: 2 ** 40 / 1e9 };
/** A decimal comma does not separate two entries, so that parsePrice() can explain it. */
const LIST_SEPARATOR = /,(?!\s*\d+\s*(?:\/\s*[a-z]+\s*)?(?:,|$))/i;

/**
 * Parses dollars into micro-dollars. A price that a script printed (`isComputed`) is rounded, while one that an
 * operator typed may have at most six decimals. Throws a SettingsError that names the setting `where` and quotes the
 * text `shown`.
 */
export function parsePrice(where: string, text: string, { shown = text, isComputed = false } = {}): number {
  const refuse = (problem: string) => new SettingsError(where, `${JSON.stringify(shown)} ${problem}`);
  refuseLongQuantity(where, text);
  const [, price = "", unit] = /^(?:\$\s*)?(.*?)(?:\s*\/\s*([GT]i?B))?$/is.exec(trimAndUnquote(text)) ?? [];
  if (/sh\.\d+$/.test(price)) throw refuse("has no valid price, because the shell has replaced $0. Leave out the $");
  if (/^\d+,\d+$/.test(price)) throw refuse(`has a comma in the price. Write ${readingsOfComma(price, unit)}`);
  if (!/^(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(price) || (!isComputed && /e/i.test(price)))
    throw refuse("has no valid price. Write dollars per GB in plain digits, such as 0.01, or 0.02/GiB or 90/TB");
  // A double has 15 digits, and the largest price needs 13.
  const microUsdPerGb = Math.round((Number(price) * 1e6) / (GB_PER_UNIT[unit?.toLowerCase() ?? "gb"] ?? 1));
  if (microUsdPerGb > MAX_PRICE_MICRO_USD_PER_GB) throw refuse("is more than 1000000 dollars per GB");
  if (!isComputed && /\.\d{6}0*[1-9]/.test(price)) throw refuse("has more than six decimals");
  if (!isComputed && microUsdPerGb === 0 && Number(price) > 0) throw refuse("is less than 0.000001 dollars per GB");
  return microUsdPerGb;
}

/** Returns the price without its comma, and with its unit. In 1,200 the comma can also separate the thousands. */
function readingsOfComma(price: string, unit: string | undefined): string {
  const separators = /^[1-9]\d{0,2},\d{3}$/.test(price) ? [".", ""] : ["."];
  return separators.map((separator) => price.replace(",", separator) + (unit ? `/${unit}` : "")).join(" or ");
}

/** Parses a list of the form `NAME=PRICE,NAME=PRICE`. Throws SettingsError. */
export function parsePriceList(where: string, text: string): { shown: string; name: string; microUsdPerGb: number }[] {
  return text
    .split(LIST_SEPARATOR)
    .map((item) => item.trim())
    .filter((item) => item !== "")
    .map((shown) => {
      const [, name = "", price = ""] = /^([^=]*)=?(.*)$/s.exec(shown) ?? [];
      const refuse = (advice: string) =>
        new SettingsError(where, `${JSON.stringify(shown)} has no valid price. ${advice}`);
      if (!shown.includes("=")) throw refuse("Put = between the name and the price");
      if (/\S[;\s]+\S+\s*=/.test(price.slice(0, MAX_QUANTITY_CHARS))) throw refuse("Separate the entries with commas");
      return { shown, name: name.trim(), microUsdPerGb: parsePrice(where, price, { shown }) };
    });
}
