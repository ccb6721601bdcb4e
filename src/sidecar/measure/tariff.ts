/** Parses the prices by destination and direction, and the address ranges that they refer to. */
import { isIP } from "node:net";
import { SettingsError } from "../../base/node/setting-text.js";
import {
  ALL_INCOMING,
  DESTINATIONS,
  MAX_NAMED_PRICES,
  type NamedPrice,
  type Prices,
  TRAFFIC_ENDS,
} from "../../beacon/records/prices.js";
import type { CoreSettings } from "../../runtime/settings/settings.js";
import { parsePriceList } from "./price.js";

const MAX_RANGES = 256;
const RANGE_NAME = /^[a-z][\w.-]{0,31}$/i;
const REGION_PREFIX = "region:";

export interface AddressRange {
  /** The name is one of DESTINATIONS, a name that the operator chose, or the range in CIDR notation. */
  name: string;
  address: string;
  prefixLength: number;
  /** The range is part of a region or cloud, whose members get its price instead of the price of their zone. */
  isRegion?: true;
}

export interface Tariff {
  prices: Prices;
  /** The ranges are not signed, because only this node's meter needs their addresses. */
  addressRanges: AddressRange[];
}

/** Throws SettingsError. */
export function parseTariff(
  settings: Pick<CoreSettings, "beaconPriceTo" | "beaconPriceFrom" | "beaconRanges">,
): Tariff {
  const named = parseNamedRanges(settings.beaconRanges);
  const names = [...new Set([...DESTINATIONS, ...named.map(({ name }) => name)])];
  const outgoing = parseNamedPrices("--beacon-price-to", settings.beaconPriceTo, names);
  // A price without a name applies to all incoming bytes.
  const from = settings.beaconPriceFrom.replace(/^(?=[\d$.][^=:]*$)/, `${ALL_INCOMING}=`);
  const incoming = parseNamedPrices("--beacon-price-from", from, [...names, ALL_INCOMING]);
  const ranges = outgoing.filter(({ name }) => !isDestination(name));
  // Otherwise a public range would silently go from the internet's price to the base price.
  for (const { name } of [...named, ...incoming.filter((price) => price.name !== ALL_INCOMING)])
    if (!isDestination(name) && !ranges.some((price) => price.name === name))
      throw new SettingsError("--beacon-price-to", `the range ${name} has no price. Add ${name}=PRICE`);
  const byDestination = outgoing.filter(({ name }) => isDestination(name));
  return {
    prices: {
      ...Object.fromEntries(byDestination.map(({ name, microUsdPerGb }) => [name, microUsdPerGb])),
      ...(ranges.length > 0 && { ranges }),
      ...(incoming.length > 0 && { incoming }),
    },
    addressRanges: [...named, ...ranges.flatMap(({ name }) => parseRange(name, name) ?? [])],
  };
}

function parseNamedPrices(where: string, text: string, names: readonly string[]): NamedPrice[] {
  const entries = parsePriceList(where, text);
  if (entries.length > MAX_NAMED_PRICES)
    throw new SettingsError(where, `has more than ${MAX_NAMED_PRICES} prices. Group ranges with --beacon-ranges`);
  const prices: NamedPrice[] = [];
  for (const { shown, name, microUsdPerGb } of entries) {
    if (!names.includes(name) && parseRange(name, name) === undefined)
      throw new SettingsError(
        where,
        `${JSON.stringify(shown)} is not DESTINATION=PRICE. Destinations: ${names.join(", ")}, ` +
          "a range such as 10.8.0.0/16, or a name from --beacon-ranges",
      );
    if (prices.some((price) => price.name === name)) throw new SettingsError(where, `${name} has two prices`);
    prices.push({ name, microUsdPerGb });
  }
  return prices;
}

function parseNamedRanges(text: string): AddressRange[] {
  const refuse = (problem: string) => new SettingsError("--beacon-ranges", problem);
  const entries = text.split(",").filter((entry) => entry.trim() !== "");
  if (entries.length > MAX_RANGES) throw refuse(`has more than ${MAX_RANGES} ranges`);
  const byCidr = new Map<string, AddressRange>();
  for (const entry of entries) {
    const [, label = "", cidr = ""] = /^\s*(\S+)\s*=\s*(\S+)\s*$/.exec(entry) ?? [];
    const isRegion = label.startsWith(REGION_PREFIX);
    const name = isRegion ? label.slice(REGION_PREFIX.length) : label;
    const range = parseRange(name, cidr);
    if (range === undefined || !RANGE_NAME.test(name))
      throw refuse(`${JSON.stringify(entry)} is not NAME=RANGE. Write a list such as db=10.8.0.0/16,db=fd00:8::/64`);
    if ((isRegion || !isDestination(name)) && [ALL_INCOMING, ...TRAFFIC_ENDS].includes(name))
      throw refuse(`the name ${name} is reserved. Choose another one`);
    if ((byCidr.get(cidr)?.name ?? name) !== name) throw refuse(`${cidr} has two names`);
    if ([...byCidr.values()].some((other) => other.name === name && (other.isRegion === true) !== isRegion))
      throw refuse(`${name} is both a region and a plain range. Write ${REGION_PREFIX}${name} for each of its ranges`);
    byCidr.set(cidr, { ...range, ...(isRegion && { isRegion }) });
  }
  return [...byCidr.values()];
}

/** A single address is a range too. Returns undefined for any other text, and for /0, which is the base price's job. */
function parseRange(name: string, cidr: string): AddressRange | undefined {
  const [, address = "", length] = /^([\da-f.:]+)(?:\/([1-9]\d*))?$/i.exec(cidr) ?? [];
  const maxLength = isIP(address) === 6 ? 128 : 32;
  const prefixLength = Number(length ?? maxLength);
  return isIP(address) === 0 || prefixLength > maxLength ? undefined : { name, address, prefixLength };
}

function isDestination(name: string): boolean {
  return DESTINATIONS.some((destination) => destination === name);
}
