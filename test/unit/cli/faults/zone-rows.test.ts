import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import { listedFault } from "../../../../src/cli/faults/fault-list.js";
import { withZoneRows } from "../../../../src/cli/faults/zone-rows.js";

function outage(node: string, lostZone: string | undefined, sinceMs: number, untilMs?: number): Incident {
  return {
    id: `${node}-${sinceMs}`,
    finding: { kind: "no-answer", scope: "host", level: "bad", nodes: [node], links: 2 },
    condition: "cut-off",
    level: "bad",
    sinceMs,
    lastSinceMs: sinceMs,
    occurrences: 1,
    actions: [],
    ...(lostZone !== undefined && { lostZone }),
    ...(untilMs !== undefined && { untilMs }),
  };
}

const rowsOf = (rows: ReturnType<typeof withZoneRows>) =>
  rows.map(({ id, text, sinceMs, untilMs }) => id ?? `${sinceMs} to ${untilMs}: ${text}`);

describe("withZoneRows", () => {
  test("gives each past outage of a zone one row, from its first loss to its first return", () => {
    const incidents = [
      outage("db-1", "west", 910, 990),
      outage("web-9", undefined, 900, 980),
      outage("db-2", "west", 900, 970),
      outage("db-1", "west", 100, 200),
      outage("db-2", "west", 105, 190),
    ];
    expect(rowsOf(withZoneRows(incidents.map(listedFault), incidents, {}))).toEqual([
      "900 to 970: Zone west was down or cut off.",
      "db-1-910",
      "web-9-900",
      "db-2-900",
      "100 to 190: Zone west was down or cut off.",
      "db-1-100",
      "db-2-105",
    ]);
  });

  test("names a zone that is lost now, also before its incidents are stored", () => {
    const faults = [outage("db-1", undefined, 50), outage("db-2", undefined, 40)].map(listedFault);
    const [first] = rowsOf(withZoneRows(faults, [], { lostZones: [{ zone: "east", nodes: ["db-1", "db-2"] }] }));
    expect(first).toBe("40 to null: Zone east is down or cut off.");
  });

  test("ends a zone's outage although one of its nodes has not returned", () => {
    const incidents = [outage("db-1", "west", 100), outage("db-2", "west", 100, 300)];
    const [first] = rowsOf(withZoneRows(incidents.map(listedFault), incidents, {}));
    expect(first).toBe("100 to 300: Zone west was down or cut off.");
  });
});
