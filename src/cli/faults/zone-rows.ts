/** Adds a row for each lost zone to the table of faults, in which each of its nodes has a fault of its own. */
import { lostZonePastText, lostZoneWords } from "../../beacon/diagnosis/causes/lost-zones.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { type Incident, isNodeOutage } from "../../beacon/incidents/incident.js";
import { printable } from "../terminal/printable.js";
import type { ListedFault } from "./fault-list.js";

/** A zone's row comes before the first of its nodes. Outages of a zone that overlap share one row. */
export function withZoneRows(
  faults: readonly ListedFault[],
  incidents: readonly Incident[],
  { lostZones = [] }: Pick<ClusterHealth, "lostZones">,
): ListedFault[] {
  const zonesById = new Map(incidents.filter(isNodeOutage).map(({ id, lostZone }) => [id, lostZone]));
  const zoneOf = ({ id, kind, scope, nodes: [node = ""], untilMs }: ListedFault) => {
    const isDown = untilMs === null && scope === "host" && kind === "no-answer";
    return zonesById.get(id ?? "") ?? lostZones.find(({ nodes }) => isDown && nodes.includes(node))?.zone;
  };
  const outages: { zone: string; members: [ListedFault, ...ListedFault[]] }[] = [];
  for (const fault of faults) {
    const zone = zoneOf(fault);
    if (zone === undefined) continue;
    const known = outages.find((one) => one.zone === zone && overlaps(one.members[0], fault));
    if (known === undefined) outages.push({ zone, members: [fault] });
    else known.members.push(fault);
  }
  const rows = new Map(
    outages.map(({ zone, members }) => {
      const present = lostZones.find((one) => one.zone === zone && members[0].untilMs === null);
      const ends = members.flatMap(({ untilMs }) => untilMs ?? []);
      const starts = members.flatMap(({ sinceMs }) => sinceMs ?? []);
      // A zone is back with its first node.
      const row: ListedFault = {
        ...members[0],
        id: null,
        occurrences: 1,
        sinceMs: starts.length === 0 ? null : Math.min(...starts),
        untilMs: present !== undefined || ends.length === 0 ? null : Math.min(...ends),
        text: printable(present ? lostZoneWords(present).text : lostZonePastText({ zone, nodes: [] })),
      };
      return [members[0], row];
    }),
  );
  return faults.flatMap((fault) => [rows.get(fault) ?? [], fault].flat());
}

function overlaps(a: ListedFault, b: ListedFault): boolean {
  return (a.sinceMs ?? 0) <= (b.untilMs ?? Infinity) && (b.sinceMs ?? 0) <= (a.untilMs ?? Infinity);
}
