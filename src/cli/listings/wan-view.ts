/** Formats the datacenters and their distances, for listings and rankings. */
import { timeText } from "../../base/text/figure-text.js";
import { printable } from "../terminal/printable.js";
import { missingText, type Wan } from "../sources/wan-reader.js";

/** Returns a text such as `dc2 (~35 ms)`. */
export function nameWithDistance(wan: Wan, name: string): string {
  if (name === wan.origin) return printable(`${name} (origin)`);
  const us = wan.distanceUs(wan.origin, name);
  return printable(`${name} (${us === undefined ? "distance unknown" : `~${timeText(us)}`})`);
}

/** Returns the fields that every JSON document about several datacenters has. */
export function wanJson<T>(wan: Wan<T>, fieldsOf?: (datacenter: T) => object) {
  const distanceOf = (name: string) => {
    const us = wan.distanceUs(wan.origin, name);
    return us === undefined ? null : { ms: us / 1_000, source: "estimated" };
  };
  const read = wan.datacenters.map((one) => ({ name: one.name, status: "read", detail: null, ...fieldsOf?.(one) }));
  return {
    origin: wan.origin,
    datacenters: [...read, ...wan.missing].map((one) => ({ ...one, distance: distanceOf(one.name) })),
  };
}

/** Returns the lines above a ranking. */
export function rankingHeaderLines(wan: Wan): string[] {
  return [
    ...wan.missing.map(missingText),
    `Datacenters: ${wan.datacenters.map(({ name }) => nameWithDistance(wan, name)).join(", ")}`,
    `Latency includes the round trip from ${wan.origin}, estimated from Consul's WAN coordinates.`,
  ];
}
