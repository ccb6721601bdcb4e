import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { incidentDocument, leaseDocument } from "../../../../../src/features/incidents/store/documents.js";
import { fault, signingOf } from "../some-faults.js";

const atMs = Date.parse("2026-01-05T03:00:00Z");

// Other releases derive the readable copy from the signed record, and reject a document whose copy differs.
describe("the readable copy keeps the wording of release 0.12", () => {
  test("in an incident", () => {
    const action = { atMs, node: "node-3", what: "ineligible", reason: "loss" };
    const incident: Incident = {
      ...fault(["node-3"], 0),
      id: "3f9a1c07",
      level: "bad",
      sinceMs: atMs,
      lastSinceMs: atMs,
      occurrences: 1,
      actions: [true, false].map((isDryRun) => ({ ...action, isDryRun })),
    };
    expect(JSON.parse(incidentDocument(incident, signingOf(1), atMs)).incident).toEqual({
      id: "3f9a1c07",
      text: expect.stringContaining("node-3"),
      level: "bad",
      since: "2026-01-05T03:00:00Z",
      until: null,
      occurrences: 1,
      silenced: false,
      partOf: null,
      nomad: ["2026-01-05T03:00:00Z ineligible (dry run)", "2026-01-05T03:00:00Z ineligible"],
      writer: "node-1",
    });
  });

  test("in the writer's lease", () => {
    const offer = { canNotify: true, hasFinding: false, hasFailed: false };
    expect(JSON.parse(leaseDocument(offer, signingOf(1), atMs)).writer).toEqual({
      node: "node-1",
      renewed: "2026-01-05T03:00:00Z",
      canNotify: true,
      hasFinding: false,
    });
  });
});
