/** Finds the attribute by which a job's constraint can tell the clients' zones apart. It is pure. */
import { ZONE_ATTRIBUTES } from "../../../agents/nomad/decode.js";
import type { ClientValues } from "../../../policy/file/among.js";
import type { Sites } from "./site-latencies.js";

export const ZONE_ATTRIBUTE_CHOICES = [
  "${meta.zone}",
  ...ZONE_ATTRIBUTES.map((name) => `\${attr.${name}}`),
  "${node.datacenter}",
];

/**
 * Returns an attribute that every usable client has, with one value for each of at least two zones. Any other would block
 * placement, or would not keep an allocation in a second zone.
 */
export function findZoneAttribute(
  clients: readonly { id: string; node: string | undefined; isSchedulable: boolean }[],
  { sites, valuesOf }: { sites: Sites; valuesOf: (clientId: string) => ClientValues },
): string | undefined {
  const usable = clients.filter(({ isSchedulable }) => isSchedulable);
  const located = usable.flatMap(({ id, node = "" }) => {
    const zone = sites.of(node)?.zone;
    return zone === undefined ? [] : { id, node, zone };
  });
  const oneOfEachZone = [...new Map(located.map(({ zone, node }) => [zone, node])).values()];
  if (!oneOfEachZone.some((a) => oneOfEachZone.some((b) => sites.isInOtherZone(a, b)))) return undefined;
  return ZONE_ATTRIBUTE_CHOICES.find((attribute) => {
    if (!usable.every(({ id }) => valuesOf(id)(attribute))) return false;
    const zoneByValue = new Map(located.map(({ id, zone }) => [valuesOf(id)(attribute), zone]));
    return (
      zoneByValue.size === oneOfEachZone.length &&
      located.every(({ id, zone }) => zoneByValue.get(valuesOf(id)(attribute)) === zone)
    );
  });
}
