/** Tests `cluster links --by zone --at TIME`, from Consul's keys to the text and JSON. */
import { readFileSync } from "node:fs";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import {
  pastZoneLinksDocument,
  pastZoneLinksText,
  readPastZoneLinks,
} from "../../../../src/cli/listings/past-zone-links.js";
import type { ClusterSource } from "../../../../src/cli/sources/source.js";
import { safeJson } from "../../../../src/cli/terminal/printable.js";
import { incidentDocument, incidentKey } from "../../../../src/features/incidents/store/documents.js";
import { dayKey } from "../../../../src/features/zone-history/day.js";
import { KvStore } from "../../../harness/kv-store.js";
import { pairOf, signerOf, stepOf, storeSteps } from "../../../harness/zone-history.js";

const at = (time: string): number => Date.parse(`2026-11-19T${time}Z`);
const NOW_MS = at("18:00");

async function storedCluster() {
  const consul = new KvStore();
  const slow = { latencyUs: { median: 500, worst: 5_000 }, lossRatio: { median: 0.02, worst: 0.12 } };
  await storeSteps(consul, [
    stepOf(at("14:05"), [pairOf("a", "a", { latencyUs: { median: 20, worst: 24 } }), pairOf("a", "b", slow)]),
    // Consul failed halfway through this step.
    stepOf(at("14:10"), [pairOf("a", "b")], 0b111111),
  ]);
  const [sinceMs, untilMs] = [at("14:06:10"), at("14:08:40")];
  const incident: Incident = {
    id: "3f9a1c07",
    finding: { kind: "loss", scope: "host", level: "bad", nodes: ["node-3"], links: 2 },
    level: "bad",
    sinceMs,
    untilMs,
    lastSinceMs: sinceMs,
    occurrences: 1,
    actions: [],
  };
  await consul.kvPut(incidentKey("dc1", incident), incidentDocument(incident, signerOf(1), untilMs));
  const read = (atMs: number) =>
    readPastZoneLinks({ endpoint: { kind: "consul", consul } } as unknown as ClusterSource, atMs);
  const text = async (atMs: number) => pastZoneLinksText(await read(atMs), { columns: 100, color: false }, NOW_MS);
  return { consul, read, text };
}

describe("pastZoneLinksText", () => {
  test("has the step of that time with its time zone, and its incidents", async () => {
    expect((await (await storedCluster()).text(at("14:05"))).split("\n")).toEqual([
      "From 2026-11-19 14:05:00 to 14:10:00 UTC:",
      "ZONE  PEER ZONE  LINKS   LATENCY  WORST LATENCY  LOSS  WORST LOSS",
      "a     a              4  0.020 ms       0.024 ms    0%          0%",
      "a     b              4   0.50 ms        5.00 ms    2%         12%",
      "",
      "Incidents of that time:",
      expect.stringMatching(/^SINCE \(UTC\) +UNTIL +FAULT +WORST +ID$/),
      expect.stringMatching(/^14:06:10 +14:08:40 +node-3 lost packets.* 3f9a1c07$/),
    ]);
  });

  test.each([
    [
      "the measured part of a step",
      at("14:11"),
      /^From 2026-11-19 14:10:00 to 14:12:30 UTC:\n[^]*\nNo incident is recorded/,
    ],
    ["no data in the rest of it", at("14:13"), /^No data for 2026-11-19 14:13:00 UTC\. Either Consul was down then/],
    ["a time that is too recent", at("17:58"), /^No data .* may not be stored yet/],
    ["a time that is too old", Date.parse("2026-10-01T00:00Z"), /^No data .* kept for 30 days\.$/],
  ])("describes %s", async (_, atMs, expected) => expect(await (await storedCluster()).text(atMs)).toMatch(expected));

  test("does not show an edited day, but still its incidents", async () => {
    const { consul, read, text } = await storedCluster();
    const key = dayKey("dc1", NOW_MS);
    await consul.kvPut(
      key,
      Buffer.from(consul.entries.get(key)?.value ?? [])
        .toString()
        .replace("node-1", "node-2"),
    );
    expect(await text(at("14:05"))).toMatch(/^No data for 2026-11-19 14:05:00 UTC\.\n\nIncidents of that time:/);
    expect((await read(at("14:05"))).warnings).toEqual([`Skipped ${key} in Consul KV, because it fails verification.`]);
  });
});

test.each([
  ["14:07", { period: { sinceMs: at("14:05"), untilMs: at("14:10") }, faults: [{ id: "3f9a1c07" }] }],
  ["15:00", { period: null, zoneLinks: [], faults: [] }],
])("pastZoneLinksDocument: matches its schema at %s", async (time, expected) => {
  const schema = JSON.parse(readFileSync("schemas/cluster-links-by-zone.schema.json", "utf8")) as object;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
  const document = pastZoneLinksDocument(await (await storedCluster()).read(at(time)));
  validate(JSON.parse(safeJson(document)));
  expect(validate.errors).toBeNull();
  expect(document).toMatchObject({ atMs: at(time), ...expected });
});
