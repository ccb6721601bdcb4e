/** Tests which nodes the registry trusts in each trust mode, as pins and allow-lists change. */
import {
  ALLOW_LIST,
  type AllowList,
  AllowListStore,
  allowListDocument,
} from "../../../../src/beacon/trust/allow-list.js";
import { verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { type Pin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { type TrustMode, TrustPolicy } from "../../../../src/beacon/trust/trust-policy.js";
import { RecordIntake } from "../../../../src/sidecar/watch/records/record-intake.js";
import { buildNodeViews } from "../../../../src/sidecar/view/cluster-view.js";
import { BEACON } from "../../../../src/beacon/records/envelope.js";
import { beacon, firstUsePins, identity, NOW_MS, trustedNodes, verifiedBeacon } from "../../../harness/records.js";
import { rotation } from "../../../harness/rotations.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { clusterPin } from "../../../harness/pins.js";

const a = identity(1);
const b = identity(2);
const operator = identity(200);
const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
/** Returns a beacon of the node n1, signed with the key `by`. */
const beaconWithSequence = (sequence: number, by = a) => verifiedBeacon({ node: "n1", sequence }, by);

function reader(mode: TrustMode, pins: readonly Pin[] = []) {
  const clock = { wallMs: NOW_MS };
  const pinStore = firstUsePins(pins);
  const lists = new AllowListStore(new Set([hex(operator.publicKey)]));
  const policy = new TrustPolicy(mode, pinStore, lists, () => clock.wallMs);
  const registry = new Registry(policy);
  const allow = (serial: number, nodes: Record<string, typeof a>, more: Partial<AllowList> = {}) => {
    const record: AllowList = {
      datacenter: "dc1",
      serial,
      issuedAtMs: NOW_MS,
      ...more,
      nodes: Object.entries(nodes).map(([node, { publicKey }]) => ({ node, publicKey: hex(publicKey) })),
    };
    const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, record, operator));
    if (!opened.ok) throw new Error(opened.detail);
    expect(lists.offer(Buffer.from(allowListDocument(opened.signed)), "dc1")).toMatchObject({ ok: true });
    registry.sweep(0);
  };
  const trust = (monoMs = 0) => {
    const standing = registry.trustOf("n1", monoMs);
    return [standing.trust, standing.detail];
  };
  return { clock, pinStore, lists, policy, registry, allow, trust };
}

describe("TrustPolicy: allow-list mode", () => {
  test("trusts the key that a listed key was rotated to, and rejects the old one", () => {
    const { pinStore, registry, allow, trust } = reader("allow-list", [clusterPin("n1", 1)]);
    allow(1, { n1: a });
    pinStore.applyRotations([rotation(1, 2, 13)]);
    expect(registry.admit(verifiedBeacon({ node: "n1", epoch: 13 }, b), "meta", 0).ok).toBe(true);
    expect(trust()).toEqual(["pinned", undefined]);
    expect(registry.admit(beaconWithSequence(99), "event", 0)).toMatchObject({ reason: "superseded-key" });
    allow(2, { n1: identity(3) }); // A newer list overrides the rotation.
    expect(trust()[0]).toBe("pin-conflict");
  });

  test("trusts no node without a valid list, even a pinned one", () => {
    const { registry, lists, trust } = reader("allow-list", [clusterPin("n1", 1)]);
    expect(registry.admit(beaconWithSequence(1), "meta", 0).ok).toBe(true);
    expect(trust()).toEqual(["unlisted", "no valid allow-list was read"]);
    lists.offer(Buffer.from("{}"), "dc1");
    expect(trust()).toEqual(["unlisted", expect.stringMatching(/^no valid allow-list was read: .+: .+/)]);
    expect(trustedNodes(registry, 0)).toEqual([]);
  });

  test("trusts a node as soon as it is listed, and stops when it is removed", () => {
    const { registry, allow, trust } = reader("allow-list");
    registry.admit(beaconWithSequence(1), "meta", 0);
    allow(1, { n2: b });
    expect(trust()).toEqual(["unlisted", "n1 is not on the allow-list, serial 1"]);
    allow(2, { n1: a, n2: b });
    expect(trust()).toEqual(["pinned", undefined]);
    expect(trustedNodes(registry, 0)).toHaveLength(1);
    allow(3, { n2: b });
    expect(trust()[0]).toBe("unlisted");
  });

  test("rejects another key for a listed node until the list names that key", () => {
    const { registry, allow, trust } = reader("allow-list");
    allow(1, { n1: a });
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(registry.admit(beaconWithSequence(9, b), "meta", 0)).toMatchObject({ ok: false, reason: "pin-conflict" });
    expect(trust()[0]).toBe("pinned");
    allow(2, { n1: b });
    expect(trust()[0]).toBe("pin-conflict");
    expect(registry.admit(beaconWithSequence(10, b), "meta", 0).ok).toBe(true);
    expect(trust()[0]).toBe("pinned");
    expect([...registry.entries()].length).toBe(1);
  });

  test("ignores a changed pin in KV for a listed node", () => {
    const { registry, allow, pinStore, trust } = reader("allow-list", [clusterPin("n1", 1)]);
    allow(1, { n1: a });
    pinStore.reconcileAll("dc1", [clusterPin("n1", 2)]);
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(trust()[0]).toBe("pinned");
  });

  test("trusts no node after the list has expired", () => {
    const { registry, allow, clock, trust } = reader("allow-list");
    allow(1, { n1: a }, { expiresAtMs: NOW_MS + 1_000 });
    registry.admit(beaconWithSequence(1), "meta", 0);
    clock.wallMs += 999;
    registry.sweep(1);
    expect(trust()[0]).toBe("pinned");
    clock.wallMs += 1;
    registry.sweep(2);
    expect(trust()).toEqual(["unlisted", expect.stringMatching(/^the allow-list, serial 1, expired at /)]);
  });

  test("pins no key on first use", () => {
    const { registry, pinStore, allow } = reader("allow-list");
    allow(1, { n1: a });
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(pinStore.all()).toEqual([]);
  });
});

describe("TrustPolicy: open mode", () => {
  test("shows any validly signed record as unverified, and trusts none", () => {
    const { registry, pinStore, trust } = reader("open", [clusterPin("n1", 2)]);
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(trust()).toEqual(["unverified", expect.stringMatching(/^open mode: /)]);
    expect(trustedNodes(registry, 0)).toEqual([]);
    expect([...registry.entries()].length).toBe(1);
    const nodes = [{ node: "n1", nodeId: "id", datacenter: "dc1", address: "192.0.2.1" }];
    registry.sidecars = new Map([["n1", undefined]]);
    const [view] = buildNodeViews({
      nodes,
      isCatalogCurrent: true,
      registry,
      pins: pinStore,
      states: new Map(),
      clock: manualClock(NOW_MS),
    });
    expect(view).toMatchObject({ trust: "unverified", beacon: { record: { sequence: 1 } } });
    expect(pinStore.all()).toEqual([clusterPin("n1", 2)]);
  });

  test("expires a record after its validity", () => {
    const { registry, trust } = reader("open");
    registry.admit(beaconWithSequence(1), "meta", 0);
    registry.sidecars = new Map([["n1", undefined]]);
    expect(trust(300_001)[0]).toBe("expired");
  });
});

describe("TrustPolicy: first-use mode", () => {
  test("uses the allow-list for listed nodes and the pins for all others", () => {
    const { registry, allow, trust } = reader("first-use", [clusterPin("n1", 2), clusterPin("n2", 2)]);
    expect(registry.admit(beaconWithSequence(1), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
    allow(1, { n1: a });
    expect(registry.admit(beaconWithSequence(2), "meta", 0).ok).toBe(true);
    expect(trust()[0]).toBe("pinned");
    expect(registry.admit(verifiedBeacon({ node: "n2" }, a), "meta", 0)).toMatchObject({ reason: "pin-conflict" });
  });

  test("shows a conflict while a pin is deleted from KV, and trusts the node again when it is restored", () => {
    const { registry, pinStore, trust } = reader("first-use");
    pinStore.reconcileAll("dc1", [clusterPin("n1", 1), clusterPin("n2", 2)]);
    registry.admit(beaconWithSequence(1), "meta", 0);
    pinStore.reconcileAll("dc1", [clusterPin("n2", 2)]);
    registry.sweep(1);
    expect(trust()).toEqual(["pin-conflict", "its pin is gone from KV"]);
    // Deleting the pin does not bring back trust on first use.
    expect(registry.admit(beaconWithSequence(9, b), "meta", 2)).toMatchObject({ reason: "pin-conflict" });
    pinStore.reconcileAll("dc1", [clusterPin("n1", 1), clusterPin("n2", 2)]);
    registry.sweep(3);
    expect(trust()).toEqual(["pinned", undefined]);
  });

  test("sees no conflict if a first-use pin is missing from KV", () => {
    const { registry, pinStore, trust } = reader("first-use");
    registry.admit(beaconWithSequence(1), "meta", 0);
    pinStore.reconcileAll("dc1", []);
    registry.sweep(1);
    expect(trust()[0]).toBe("first-use");
  });

  test("sees no conflict if a pin is missing from another datacenter's list", () => {
    const pinStore = new PinStore([clusterPin("n1", 1)]);
    pinStore.reconcileAll("dc2", []);
    expect(pinStore.describeKvConflict("n1", "dc1")).toBeUndefined();
  });

  test("accepts another key after the operator removed the pin", () => {
    const { registry, pinStore, trust } = reader("first-use", [clusterPin("n1", 1)]);
    registry.admit(beaconWithSequence(1), "meta", 0);
    expect(registry.admit(beaconWithSequence(9, b), "meta", 1).ok).toBe(false);
    pinStore.replace([]);
    expect(registry.admit(beaconWithSequence(10, b), "meta", 2).ok).toBe(true);
    expect(trust()[0]).toBe("first-use");
    expect(registry.byNode("n1")?.verified.key.hex).toBe(hex(b.publicKey));
    expect([...registry.entries()].length).toBe(1);
  });
});

describe("RecordIntake", () => {
  test("checks a rejected record again only after the pins or the allow-list change", () => {
    const { registry, allow, pinStore } = reader("first-use", [clusterPin("n1", 2)]);
    const counted: string[] = [];
    const clock = manualClock(NOW_MS);
    const intake = new RecordIntake(registry, clock, {
      accepted: () => counted.push("accepted"),
      rejected: (_c, _n, { reason }) => counted.push(reason),
    });
    const sealed = signRecord(BEACON, beacon({ node: "n1" }), a);
    const offer = () => intake.accept(sealed, { carrier: "meta", datacenter: "dc1", node: "n1" })?.ok;
    expect([offer(), offer()]).toEqual([false, false]);
    allow(1, { n1: a });
    expect(offer()).toBe(true);
    expect(counted).toEqual(["pin-conflict", "accepted"]);
    const other = signRecord(BEACON, beacon({ node: "n2" }), a);
    const offerOther = () => intake.accept(other, { carrier: "meta", datacenter: "dc1", node: "n2" })?.ok;
    pinStore.addMissingPins([clusterPin("n2", 2)]);
    expect([offerOther(), offerOther()]).toEqual([false, false]);
    pinStore.replace([]); // Removing the last pins also counts as a change.
    expect(offerOther()).toBe(true);
  });
});
