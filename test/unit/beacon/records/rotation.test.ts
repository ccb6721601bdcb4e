import * as fc from "fast-check";
import { rotationKey } from "../../../../src/beacon/records/consul-documents.js";
import { signRecord } from "../../../../src/beacon/records/envelope.js";
import { type Pin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import {
  type KeyRotation,
  verifyRotation,
  storedRotation,
  type Rotation,
  ROTATION,
  rotationDocument,
  signRotation,
} from "../../../../src/beacon/records/rotation.js";
import {
  followRotations,
  findRotationFork,
  findEarlierKeys,
  createFirstKeyLookup,
} from "../../../../src/beacon/trust/rotation-chain.js";
import { beacon, identity, NOW_MS, verifiedBeacon } from "../../../harness/records.js";
import { keyHex, rotation } from "../../../harness/rotations.js";
import { flipped } from "../../../harness/tampering.js";
import { RecordError } from "../../../../src/base/fields.js";
import { clusterPin } from "../../../harness/pins.js";

const place = { node: "n1", datacenter: "dc1" };
const statement = { ...place, epoch: 5, issuedAtMs: NOW_MS };
const pin = (seed: number, more: Partial<Pin> = {}) => clusterPin("n1", seed, more);
const beaconWithKey = (key: number, { epoch = 12 } = {}) =>
  verifiedBeacon({ node: "n1", epoch, sequence: 1 }, identity(key));

describe("signRotation and verifyRotation", () => {
  const sealed = signRotation(statement, identity(1), identity(2));

  test("round-trip a rotation, also through its JSON document", () => {
    const opened = verifyRotation(sealed, place);
    if (!opened.ok) throw new Error(opened.detail);
    expect(opened.rotation).toMatchObject({ ...statement, oldKey: keyHex(1), newKey: keyHex(2) });
    const again = storedRotation.read(JSON.parse(JSON.stringify(rotationDocument(opened.rotation))));
    expect(again).toEqual({ byOld: Buffer.from(sealed.byOld), byNew: Buffer.from(sealed.byNew) });
    expect(rotationKey(opened.rotation)).toBe(`ibrl/v1/rotations/dc1/n1/5-${keyHex(2).slice(0, 16)}`);
  });

  const signedBy = (record: Partial<KeyRotation>, by: number) =>
    signRecord(ROTATION, { ...statement, oldKey: keyHex(1), newKey: keyHex(2), ...record }, identity(by));

  test.each([
    ["signed by the old key alone", { byOld: signedBy({}, 1), byNew: signedBy({}, 1) }, "bad-signature"],
    ["signed by the new key alone", { byOld: signedBy({}, 2), byNew: signedBy({}, 2) }, "bad-signature"],
    ["with the seals exchanged", { byOld: sealed.byNew, byNew: sealed.byOld }, "bad-signature"],
    ["by a third key in the old one's place", { byOld: signedBy({}, 3), byNew: sealed.byNew }, "bad-signature"],
    ["by a third key in the new one's place", { byOld: sealed.byOld, byNew: signedBy({}, 3) }, "bad-signature"],
    ["with two epochs", { byOld: sealed.byOld, byNew: signedBy({ epoch: 6 }, 2) }, "malformed-payload"],
    ["with two new keys", { byOld: signedBy({ newKey: keyHex(3) }, 1), byNew: sealed.byNew }, "malformed-payload"],
    ["of another node", signRotation({ ...statement, node: "n2" }, identity(1), identity(2)), "wrong-node"],
    [
      "of another datacenter",
      signRotation({ ...statement, datacenter: "dc2" }, identity(1), identity(2)),
      "wrong-node",
    ],
    [
      "with a beacon in its place",
      {
        byOld: signRecord({ ...ROTATION, type: 1, encode: () => new Uint8Array(8) }, statement as never, identity(1)),
        byNew: sealed.byNew,
      },
      "wrong-purpose",
    ],
  ] as const)("reject a rotation %s", (_, forged, reason) => {
    expect(verifyRotation(forged, place)).toMatchObject({ ok: false, reason });
  });

  test("refuse to sign a rotation to the same key, or for epoch 1", () => {
    expect(() => signRotation(statement, identity(1), identity(1))).toThrow("new_key");
    expect(() => signRotation({ ...statement, epoch: 1 }, identity(1), identity(2))).toThrow("epoch");
  });

  test("reject a change to any byte of either envelope without throwing", () => {
    for (const side of ["byOld", "byNew"] as const) {
      for (let at = 0; at < sealed[side].length; at += 1) {
        expect(verifyRotation({ ...sealed, [side]: flipped(sealed[side], at) }, place).ok).toBe(false);
      }
    }
  });

  test.each([
    [null],
    [1],
    [[]],
    [{}],
    [{ v: 2, byOld: "", byNew: "" }],
    [{ v: 1, byOld: 1, byNew: "" }],
    [{ v: 1, byOld: "" }],
  ])("get no envelopes from the invalid document %j", (document) => {
    expect(() => storedRotation.read(document)).toThrow(RecordError);
  });
});

describe("followRotations", () => {
  const chain = [rotation(1, 2, 5), rotation(2, 3, 7), rotation(3, 4, 9)];
  const branch = rotation(2, 9, 8);
  const back = rotation(3, 1, 8);

  test("follows a chain from any of its keys to its end, in any input order", async () => {
    await fc.assert(
      fc.property(fc.shuffledSubarray(chain, { minLength: 3 }), fc.integer({ min: 0, max: 3 }), (read, from) => {
        expect(followRotations(keyHex(from + 1), read).steps).toEqual(chain.slice(from));
        expect(findEarlierKeys(keyHex(from + 1), read)).toEqual([1, 2, 3].slice(0, from).map(keyHex));
      }),
    );
  });

  test("stops at a missing rotation", async () => {
    await fc.assert(
      fc.property(fc.subarray([0, 1, 2]), (present) => {
        const steps = followRotations(
          keyHex(1),
          present.map((i) => chain[i] as (typeof chain)[0]),
        ).steps;
        const whole = [0, 1, 2].findIndex((i) => !present.includes(i));
        expect(steps).toHaveLength(whole === -1 ? 3 : whole);
      }),
    );
  });

  test("stops if the epoch does not rise", () => {
    expect(followRotations(keyHex(1), [rotation(1, 2, 5), rotation(2, 3, 5)]).steps).toHaveLength(1);
    expect(followRotations(keyHex(1), [rotation(1, 2, 5), rotation(2, 3, 4)]).steps).toHaveLength(1);
    // This also holds for a reader that starts in the middle of the chain.
    expect(followRotations(keyHex(2), [rotation(1, 2, 5), rotation(2, 3, 4)], [keyHex(1)]).steps).toHaveLength(0);
    expect(findEarlierKeys(keyHex(3), [rotation(1, 2, 5), rotation(2, 3, 5)])).toEqual([keyHex(2)]);
  });

  test("ignores a rotation from an unrelated key to the node's key, which a thief can sign", () => {
    expect(followRotations(keyHex(1), [rotation(9, 1, 1_000_000), ...chain]).steps).toEqual(chain);
  });

  test("stops before returning to a former key", () => {
    expect(followRotations(keyHex(1), [...chain.slice(0, 2), back]).steps).toEqual(chain.slice(0, 2));
    expect(followRotations(keyHex(3), [back], [keyHex(1), keyHex(2)]).steps).toEqual([]);
    expect(findEarlierKeys(keyHex(1), [...chain.slice(0, 2), back])).toEqual([keyHex(2), keyHex(3)]);
  });

  test("stops at a fork, and reports the same pair in any input order", async () => {
    await fc.assert(
      fc.property(fc.shuffledSubarray([...chain, branch], { minLength: 4 }), (read) => {
        const { steps, fork } = followRotations(keyHex(1), read);
        expect(steps).toEqual([chain[0]]);
        expect(new Set(fork)).toEqual(new Set([chain[1], branch]));
        expect(findRotationFork(keyHex(2), read)).toEqual(fork);
        expect(findEarlierKeys(keyHex(3), read)).toEqual([]);
      }),
    );
  });

  test("does not treat the same rotation signed twice as a fork", () => {
    const twice = rotation(1, 2, 6);
    expect(followRotations(keyHex(1), [twice, ...chain])).toEqual({ steps: chain });
    expect(findRotationFork(keyHex(1), [twice, ...chain])).toBeUndefined();
  });
});

describe("createFirstKeyLookup", () => {
  test("maps each key to its node's first key, and a key that two nodes rotated to onto itself", () => {
    const read = [rotation(1, 2, 5), rotation(2, 3, 7), rotation(11, 12, 5, "n2"), rotation(13, 3, 5, "n3")];
    for (const order of [read, [...read].reverse()]) {
      expect([1, 2, 3, 11, 12, 13].map((seed) => createFirstKeyLookup(order)(keyHex(seed)))).toEqual(
        [1, 1, 3, 11, 11, 13].map(keyHex),
      );
    }
  });
});

const claim = (seed: number) => ({ record: { node: "n1", datacenter: "dc1" }, key: { hex: keyHex(seed) } });

describe("PinStore.applyRotations", () => {
  test("moves a pin to the end of the chain, keeps the former keys, and stores the result once", () => {
    const written: (readonly Pin[])[] = [];
    const store = new PinStore([pin(1)], (all) => written.push(all));
    expect(store.applyRotations([rotation(2, 3, 7), rotation(1, 2, 5)]).moved).toEqual([
      pin(3, { formerKeys: [keyHex(1), keyHex(2)] }),
    ]);
    expect(store.applyRotations([rotation(2, 3, 7), rotation(1, 2, 5)])).toEqual({ moved: [], forks: [] });
    expect(written).toEqual([[pin(3, { formerKeys: [keyHex(1), keyHex(2)] })]]);
    expect(store.trustOf(claim(3))).toEqual({ trust: "pinned", by: "cluster" });
    const shown = store.rotationsOf("n1", "dc1");
    expect(shown.map(({ epoch }) => epoch)).toEqual([5, 7]);
    expect([1, 2, 3, 4].map((seed) => createFirstKeyLookup(shown)(keyHex(seed)))).toEqual([
      keyHex(1),
      keyHex(1),
      keyHex(1),
      keyHex(4),
    ]);
  });

  test("learns the former keys of a pin that a new reader got from KV", () => {
    const store = new PinStore([]);
    store.addMissingPins([pin(2)]);
    store.applyRotations([rotation(1, 2, 5)]);
    expect(createFirstKeyLookup(store.rotationsOf("n1", "dc1"))(keyHex(2))).toBe(keyHex(1));
    expect(store.trustOf(claim(1))).toEqual({
      trust: "pinned",
      refused: "superseded-key",
      detail: `n1 rotated this key to ${keyHex(2)}`,
      rotatedAtMs: NOW_MS,
    });
  });

  test("sees no conflict if KV lags behind a rotation, and a conflict if KV is ahead until the rotation is read", () => {
    const store = new PinStore([pin(1)]);
    store.addMissingPins([pin(2)]);
    expect(store.describeKvConflict("n1", "dc1")).toContain(keyHex(2));
    store.applyRotations([rotation(1, 2, 5)]);
    expect(store.describeKvConflict("n1", "dc1")).toBeUndefined();
    store.addMissingPins([pin(1)]);
    expect(store.describeKvConflict("n1", "dc1")).toBeUndefined();
    store.addMissingPins([pin(8)]);
    expect(store.describeKvConflict("n1", "dc1")).toContain(keyHex(8));
  });

  test("ignores a rotation of another node or of a key that was never pinned", () => {
    const store = new PinStore([pin(1)]);
    expect(store.applyRotations([rotation(1, 2, 5, "n2"), rotation(7, 8, 5)]).moved).toEqual([]);
    expect(store.trustOf(claim(1))).toEqual({ trust: "pinned", by: "cluster" });
  });

  test("keeps the pin at a fork, and trusts none of the three keys", () => {
    const store = new PinStore([pin(1)]);
    const pair = [rotation(1, 2, 5), rotation(1, 3, 5)] as const;
    expect(store.applyRotations(pair).forks).toEqual([findRotationFork(keyHex(1), pair)]);
    const registry = new Registry(store);
    for (const by of [1, 2, 3]) {
      expect(registry.admit(beaconWithKey(by), "meta", 0)).toMatchObject({
        ok: false,
        reason: "equivocation",
        detail: expect.stringContaining("rotated to two keys"),
      });
    }
  });

  test("skips a node whose pin and rotations are unchanged, even if its pin did not move", () => {
    const store = new PinStore([pin(1)]);
    const pair = [rotation(1, 2, 5), rotation(1, 3, 5)];
    expect(store.applyRotations(pair).forks).toHaveLength(1);
    expect(store.applyRotations(pair)).toEqual({ moved: [], forks: [] });
    expect(store.trustOf(claim(1))).toMatchObject({ refused: "equivocation" });
  });

  test("ends the trust in a stored record if a fork appears later", () => {
    const store = new PinStore([pin(1)]);
    const registry = new Registry(store);
    expect(registry.admit(beaconWithKey(1), "meta", 0).ok).toBe(true);
    store.applyRotations([rotation(1, 2, 5), rotation(1, 3, 5)]);
    registry.sweep(1);
    expect(registry.trustOf("n1", 1)).toMatchObject({
      trust: "equivocation",
      detail: expect.stringContaining("rotated to two keys") as string,
    });
  });

  test("reports a fork of a former key, but keeps trusting the key that it followed first", () => {
    const store = new PinStore([pin(1)]);
    store.applyRotations([rotation(1, 2, 5)]);
    const { moved, forks } = store.applyRotations([rotation(1, 2, 5), rotation(1, 3, 6)]);
    expect(store.rotationsOf("n1", "dc1")).toMatchObject([{ newKey: keyHex(2) }]); // The node also keeps its history.
    expect({ moved: moved.length, forks: forks.length }).toEqual({ moved: 0, forks: 1 });
    expect(store.trustOf(claim(2))).toEqual({ trust: "pinned", by: "cluster" });
    expect(store.trustOf(claim(3))).toMatchObject({ refused: "pin-conflict" });
  });
});

describe("createFirstKeyLookup and PinStore.applyRotations", () => {
  test("take at most quadratic time for 256 rotations, and none if nothing changed", () => {
    let reads = 0;
    const chain = Array.from({ length: 256 }, (_, i) => ({
      node: "n1",
      datacenter: "dc1",
      epoch: i + 2,
      issuedAtMs: NOW_MS,
      oldKey: `key-${String(i)}`,
      get newKey() {
        reads += 1;
        return `key-${String(i + 1)}`;
      },
    })) as unknown as Rotation[];
    expect(createFirstKeyLookup(chain)("key-200")).toBe("key-0");
    expect(reads).toBeLessThan(4 * 256 ** 2);
    const store = new PinStore([{ ...pin(1), publicKey: "key-0" }]);
    expect(store.applyRotations(chain).moved).toMatchObject([{ publicKey: "key-256" }]);
    reads = 0;
    expect(store.applyRotations([...chain]).moved).toEqual([]);
    expect(reads).toBe(0);
  });
});

describe("Registry: key rotation", () => {
  test("trusts the old key's record until the new key signs one, and then replaces it", () => {
    const store = new PinStore([pin(1)]);
    const registry = new Registry(store);
    registry.admit(beaconWithKey(1), "meta", 0);
    store.applyRotations([rotation(1, 2, 13)]);
    expect(registry.trustOf("n1", 1).trust).toBe("pinned");
    expect(registry.admit(beaconWithKey(2, { epoch: 13 }), "meta", 1)).toMatchObject({ ok: true });
    expect([...registry.entries()].map(({ verified }) => verified.key.hex)).toEqual([keyHex(2)]);
    expect(registry.trustOf("n1", 1).trust).toBe("pinned");
  });

  test("accepts the old key's last record in a new reader for one minute after the rotation", () => {
    const handover = rotation(1, 2, 13);
    const seen = (afterMs: number) => {
      const store = new PinStore([pin(1)]);
      store.applyRotations([handover]);
      const registry = new Registry(store);
      registry.sidecars = new Map([["n1", undefined]]);
      const old = verifiedBeacon({ node: "n1" }, identity(1), { nowMs: handover.issuedAtMs + afterMs });
      registry.recordCatalogResult("n1", registry.admit(old, "meta", 0));
      registry.sweep(1);
      return registry.trustOf("n1", 1).trust;
    };
    expect([seen(5_000), seen(59_999), seen(60_000)]).toEqual(["pinned", "pinned", "unverified"]);
  });

  test("rejects new records by the old key, and lets its stored record expire", () => {
    const store = new PinStore([pin(1)]);
    const registry = new Registry(store);
    registry.admit(beaconWithKey(1), "meta", 0);
    store.applyRotations([rotation(1, 2, 13)]);
    expect(registry.admit(beaconWithKey(1, { epoch: 99 }), "event", 1)).toMatchObject({
      ok: false,
      reason: "superseded-key",
    });
    expect(registry.byNode("n1")?.verified.record.epoch).toBe(12);
    registry.sweep(beacon().validityMs - 1);
    expect(registry.trustOf("n1", beacon().validityMs - 1).trust).toBe("pinned");
    registry.sweep(beacon().validityMs + 1);
    expect(registry.byNode("n1")).toBeUndefined();
  });
});

describe("signRotation: epoch", () => {
  test("rejects an epoch above the seconds since 1970, which no later record could exceed", () => {
    const signAt = (epoch: number) => () => signRotation({ ...statement, epoch }, identity(1), identity(2));
    expect(signAt(NOW_MS / 1_000)).not.toThrow();
    expect(signAt(NOW_MS / 1_000 + 1)).toThrow(/^epoch: /);
  });
});

describe("followRotations: a rotation that was signed twice", () => {
  test("takes the lower epoch in either order", () => {
    const [early, late] = [rotation(1, 2, 5), rotation(1, 2, 9)];
    expect(followRotations(keyHex(1), [early, late])).toEqual({ steps: [early] });
    expect(followRotations(keyHex(1), [late, early])).toEqual({ steps: [early] });
  });
});

describe("createFirstKeyLookup: a key that was rotated twice", () => {
  test("gives neither new key the old key's reputation", () => {
    const firstKey = createFirstKeyLookup([rotation(1, 2, 5), rotation(1, 3, 5)]);
    expect([firstKey(keyHex(2)), firstKey(keyHex(3))]).toEqual([keyHex(2), keyHex(3)]);
  });
});
