import { statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  type Contradiction,
  duplicateProcessEvidence,
  equivocation,
  type Evidence,
  evidenceDocument,
  idCollision,
  storedEvidence,
  verifyEvidence,
} from "../../../../src/beacon/trust/evidence.js";
import { createMetrics } from "../../../../src/runtime/telemetry/metrics.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { EvidenceStore } from "../../../../src/sidecar/watch/trust/evidence-store.js";
import { readEvidence, writeEvidence } from "../../../../src/sidecar/disk/evidence-file.js";
import { firstUsePins, identity, NOW_MS, verifiedBeacon, verifiedState } from "../../../harness/records.js";
import { keyHex } from "../../../harness/rotations.js";
import { flipped } from "../../../harness/tampering.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { RecordError } from "../../../../src/base/fields.js";

const signedBeacon = (sequence: number, more: Parameters<typeof verifiedBeacon>[0] = {}, by = 1) =>
  verifiedBeacon({ node: "n1", sequence, ...more }, identity(by));
const twice = equivocation("beacon", signedBeacon(5, { queueDepth: 1 }), signedBeacon(5, { queueDepth: 2 }));
const twin = duplicateProcessEvidence(
  signedBeacon(5, { epoch: 11, issuedAtMs: NOW_MS }),
  signedBeacon(1, { epoch: 12, issuedAtMs: NOW_MS - 1_000 }),
);
/** This made-up key has the ID of another key. Finding a real one would take 2^64 tries. */
const collidingKey = `${keyHex(2).slice(0, 16)}${"0".repeat(48)}`;
const collision = idCollision(collidingKey, undefined, signedBeacon(1, {}, 2));

describe("verifyEvidence", () => {
  test.each<[string, Contradiction]>([
    ["two beacons with one sequence", twice],
    [
      "two states with one sequence",
      equivocation("state", verifiedState({ node: "n1" }), verifiedState({ node: "n1", address: "192.0.2.99" })),
    ],
    ["a later record of an earlier start", twin],
    ["one key that speaks for two nodes", duplicateProcessEvidence(signedBeacon(1), signedBeacon(9, { node: "n2" }))],
    ["a record by a key with the ID of the pinned one", collision],
  ])("accepts %s, also after a round trip through JSON", (_, found) => {
    expect(verifyEvidence(found)).toMatchObject({ ok: true });
    const again = storedEvidence.read(JSON.parse(JSON.stringify(evidenceDocument({ ...found, seenAtMs: NOW_MS }))));
    expect(again).toMatchObject({ kind: found.kind, node: found.node, seenAtMs: NOW_MS });
    expect(verifyEvidence(again as Evidence)).toMatchObject({ ok: true });
  });

  test.each<[string, Contradiction]>([
    ["the same record twice", equivocation("beacon", signedBeacon(5), signedBeacon(5))],
    ["two sequences", equivocation("beacon", signedBeacon(5), signedBeacon(6))],
    [
      "a beacon and a state of one beat",
      {
        ...equivocation("beacon", signedBeacon(5), signedBeacon(5)),
        records: [
          { purpose: "beacon", sealed: signedBeacon(4_321).sealed },
          { purpose: "state", sealed: verifiedState({ node: "n1" }).sealed },
        ],
      },
    ],
    ["two keys", equivocation("beacon", signedBeacon(5, { queueDepth: 1 }), signedBeacon(5, { queueDepth: 2 }, 2))],
    ["two nodes, as equivocation", equivocation("beacon", signedBeacon(5, { node: "n2" }), signedBeacon(5))],
    [
      "a restart",
      duplicateProcessEvidence(
        signedBeacon(5, { epoch: 11 }),
        signedBeacon(1, { epoch: 12, issuedAtMs: NOW_MS + 1_000 }),
      ),
    ],
    ["one record alone", { ...twice, records: twice.records.slice(0, 1) }],
    ["nothing", { ...twice, records: [] }],
    ["another node's records", { ...twice, node: "n2" }],
    ["a key with another ID", idCollision(keyHex(3), undefined, signedBeacon(1, {}, 2))],
    ["the pinned key itself", idCollision(keyHex(2), undefined, signedBeacon(1, {}, 2))],
    [
      "a third key as the pinned one's",
      { ...collision, records: [...twice.records.slice(0, 1), ...collision.records] },
    ],
  ])("rejects %s", (_, found) => {
    expect(verifyEvidence(found)).toMatchObject({ ok: false, reason: expect.any(String) as string });
  });

  test("rejects a change to any byte of either record", () => {
    for (const [at, { sealed }] of twice.records.entries()) {
      for (let i = 0; i < sealed.length; i += 1) {
        const records = twice.records.map((record, j) =>
          j === at ? { ...record, sealed: flipped(sealed, i) } : record,
        );
        expect(verifyEvidence({ ...twice, records }).ok).toBe(false);
      }
    }
  });
});

describe("Registry: evidence", () => {
  test("reports both records of an equivocation of beacons or states, and marks the node", () => {
    const found: Contradiction[] = [];
    const registry = new Registry(firstUsePins(), (each) => found.push(each));
    registry.admit(signedBeacon(5, { queueDepth: 1 }), "meta", 0);
    registry.admit(signedBeacon(5, { queueDepth: 2 }), "event", 1);
    expect(registry.trustOf("n1", 2).trust).toBe("equivocation");
    registry.admit(signedBeacon(1, { epoch: 13 }), "meta", 2);
    expect(registry.trustOf("n1", 2).trust).toBe("first-use");
    registry.reportEquivocation(
      verifiedState({ node: "n1", epoch: 13 }),
      verifiedState({ node: "n1", epoch: 13, address: "192.0.2.99" }),
    );
    expect(registry.trustOf("n1", 2).trust).toBe("equivocation");
    expect(found.map((each) => verifyEvidence(each).ok)).toEqual([true, true]);
  });

  test("reports the new record in an ID collision", () => {
    const found: Contradiction[] = [];
    const pins = firstUsePins();
    pins.claimId("n9", collidingKey);
    const registry = new Registry(pins, (each) => found.push(each));
    expect(registry.admit(signedBeacon(1, {}, 2), "event", 0)).toMatchObject({ reason: "id-collision" });
    expect(found).toEqual([collision]);
    expect(registry.byNode("n1")).toBeUndefined();
  });
});

describe("EvidenceStore", () => {
  const logged: string[] = [];
  const logger = { error: (fields: object) => void logged.push(Object.values(fields).join(" ")) };
  const metrics = createMetrics({ defaults: false });
  const newStore = (write: (all: readonly Evidence[]) => void, kept: readonly Evidence[] = []) =>
    new EvidenceStore({ kept, write, clock: manualClock(NOW_MS), metrics, logger });
  let dir: string;
  beforeEach(() => {
    logged.length = 0;
    dir = tempDir("ibrl-evidence-");
  });

  test("stores evidence once per kind, node and key in a private file, also across a restart", () => {
    const first = newStore((all) => writeEvidence(dir, all), readEvidence(dir));
    for (const found of [
      twice,
      equivocation("beacon", signedBeacon(6, { queueDepth: 1 }), signedBeacon(6, { queueDepth: 2 })),
      twin,
    ])
      first.keep(found);
    const kept = readEvidence(dir);
    expect(kept).toHaveLength(2);
    expect(kept[0]?.records.map(({ sealed }) => Buffer.from(sealed))).toEqual(
      twice.records.map(({ sealed }) => Buffer.from(sealed)),
    );
    expect(statSync(join(dir, "evidence.json")).mode & 0o777).toBe(0o600);
    newStore((all) => writeEvidence(dir, all), kept).keep(twice);
    expect(logged).toEqual(["equivocation n1", "duplicate-process n1"]);
  });

  test("limits the number and size of entries, and keeps the first ones in a flood", () => {
    let all: readonly Evidence[] = [];
    const flooded = newStore((written) => (all = [...written]));
    flooded.keep(twice);
    for (let i = 0; i < 2_000; i += 1) flooded.keep({ ...twice, node: `n${String(i + 2)}` });
    expect(all).toHaveLength(256);
    expect(all[0]).toMatchObject(twice);
    expect(logged.at(-1)).toContain("move evidence.json away");
    const large = { ...twice, records: [{ purpose: "state" as const, sealed: new Uint8Array(5 * 1024 * 1024) }] };
    const small = newStore((written) => (all = [...written]));
    small.keep(large);
    small.keep(twin);
    expect(all).toMatchObject([twin]);
  });

  test("logs the error if the evidence cannot be written", () => {
    newStore(() => {
      throw new Error("no space");
    }).keep(twice);
    expect(logged).toEqual(["equivocation n1 no space"]);
  });

  test("cannot be loaded from an invalid file", () => {
    writeFileSync(join(dir, "evidence.json"), '{"v":1,"evidence":[{}]}', { mode: 0o600 });
    expect(() => readEvidence(dir)).toThrow("is not a file of conflicting records");
  });
});

describe("storedEvidence", () => {
  test.each([
    { seenAt: "yesterday" },
    { records: "none" },
    { records: [{ purpose: "proof", sealed: "" }] },
    { records: [{ purpose: "beacon", sealed: "not base64" }] },
  ])("returns null for a document with %j", (change) => {
    expect(() => storedEvidence.read({ ...evidenceDocument({ ...twice, seenAtMs: NOW_MS }), ...change })).toThrow(
      RecordError,
    );
  });
});

describe("verifyEvidence: ID collision", () => {
  test("rejects one that names no pinned key", () => {
    const { pinnedKey: _, ...withoutKey } = collision;
    expect(verifyEvidence(withoutKey)).toEqual({
      ok: false,
      reason: "the records do not show two different keys with the same key ID",
    });
  });

  test("rejects one whose earlier record is not by the pinned key", () => {
    expect(verifyEvidence(idCollision(collidingKey, signedBeacon(1), signedBeacon(1, {}, 2)))).toMatchObject({
      ok: false,
    });
  });
});
