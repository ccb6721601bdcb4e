/** Follows a name from one machine to the next: what each sidecar writes into the pin, and what a reader accepts. */
import type { ReadOptions } from "../../../../../src/agents/consul/api.js";
import { pinKey, rotationKey } from "../../../../../src/beacon/records/consul-documents.js";
import { type Rotation, rotationDocument } from "../../../../../src/beacon/records/rotation.js";
import { DAY_MS } from "../../../../../src/base/text/time-text.js";
import { MAX_PREDECESSORS, verifyPinTerms } from "../../../../../src/beacon/trust/pin-terms.js";
import { formatPin, type Pin, PinStore } from "../../../../../src/beacon/trust/pins.js";
import { readPins as readPinFile, writePins } from "../../../../../src/sidecar/disk/pin-file.js";
import { OwnPin } from "../../../../../src/sidecar/publish/own-key/own-pin.js";
import { OwnTerms } from "../../../../../src/sidecar/publish/own-key/own-terms.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { readPins, syncNodePin, syncPins } from "../../../../../src/sidecar/watch/catalog.js";
import { RotationReader } from "../../../../../src/sidecar/watch/trust/rotation-reader.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { clusterPin, pinWithTerms } from "../../../../harness/pins.js";
import { identity, NOW_MS } from "../../../../harness/records.js";
import { keyHex, rotation } from "../../../../harness/rotations.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const NODE = { node: "n1", datacenter: "dc1" };
const { signal } = new AbortController();

let consul: KvStore;
beforeEach(() => (consul = new KvStore()));

interface MachineOptions {
  allowNameReuse?: boolean;
  isListed?: boolean;
  rotations?: Rotation[];
  nowMs?: number;
}

function machine(seed: number, nodeId: string, options: MachineOptions = {}) {
  const { allowNameReuse = true, isListed = false, rotations = [], nowMs = NOW_MS } = options;
  const self = {
    node: { ...NODE, nodeId, address: "" },
    key: keyHex(seed),
    identity: { ...identity(seed), beaconId: "", created: false },
    rotations,
    problems: new OwnProblems(),
    isOwnKey: (key: string) => key === keyHex(seed) || rotations.some(({ oldKey }) => oldKey === key),
  };
  const clock = { nowMs: () => nowMs };
  const terms = new OwnTerms({ consul, clock, self, allowNameReuse, isListed: async () => isListed });
  const pin = new OwnPin({ consul, self, terms, trust: new PinStore([]), recoverKey: async () => {} });
  return {
    problems: self.problems,
    waits: () => pin.recover(self.node, false, signal),
    publish: () => pin.publish(NODE, signal),
  };
}

/** Lets the machine join Consul's catalog and publish its pin. */
function start(seed: number, nodeId: string, options?: MachineOptions) {
  consul.nodeIds.set("n1", nodeId);
  return machine(seed, nodeId, options).publish();
}

const putPin = (pin: Pin) => consul.kvPut(pinKey(pin.datacenter, pin.node), formatPin(pin));
const termsInKv = async () => verifyPinTerms((await readPins(consul, "dc1")).pins[0])?.record;

describe("OwnPin with terms", () => {
  test("signs the node ID only while the setting is on, and writes once for each change", async () => {
    for (const allowNameReuse of [false, true, true, false, false]) {
      await start(1, "a", { allowNameReuse });
      expect((await termsInKv())?.nodeId).toBe(allowNameReuse ? "a" : undefined);
    }
    expect(consul.writes).toHaveLength(3);
  });

  test("waits until the catalog has the successor's ID, and then names the predecessor", async () => {
    await start(1, "a");
    const successor = machine(2, "b");
    expect([await successor.waits(), successor.problems.has("name-in-use")]).toEqual([true, true]);
    expect(await successor.publish()).toBeUndefined();
    consul.nodeIds.set("n1", "b");
    expect(await successor.waits()).toBe(false);
    await successor.publish();
    expect(successor.problems.list()).toEqual([]);
    expect(await termsInKv()).toMatchObject({ nodeId: "b", predecessors: [{ publicKey: keyHex(1), untilMs: NOW_MS }] });
  });

  test.each<[string, MachineOptions, string, MachineOptions]>([
    ["has no terms", { allowNameReuse: false }, "b", {}],
    ["has the same node ID", {}, "a", {}],
    ["is of a name on the allow-list", {}, "b", { isListed: true }],
  ])("leaves another key's pin alone if it %s", async (_, first, nodeId, second) => {
    await start(1, "a", first);
    expect(await start(2, nodeId, second)).toBeUndefined();
  });

  test("takes a name without the setting, and then keeps it for good", async () => {
    await start(1, "a");
    await start(2, "b", { allowNameReuse: false });
    expect(await start(3, "c")).toBeUndefined();
    expect(await termsInKv()).toEqual({ ...NODE, predecessors: [{ publicKey: keyHex(1), untilMs: NOW_MS }] });
  });

  test("signs no ID that the catalog contradicts", async () => {
    await start(1, "a");
    await machine(1, "wiped").publish();
    expect(await termsInKv()).toBeUndefined();
  });

  test("keeps the predecessors through a rotation, and drops those that no bill needs at the next succession", async () => {
    await start(1, "a");
    await start(2, "b", { nowMs: NOW_MS - 70 * DAY_MS });
    await start(3, "c", { nowMs: NOW_MS - 20 * DAY_MS });
    await start(4, "c", { rotations: [rotation(3, 4, 2)] });
    await start(5, "d");
    expect((await termsInKv())?.predecessors.map(({ publicKey }) => publicKey)).toEqual([keyHex(2), keyHex(4)]);
  });

  test("the largest terms fit into a pin that readers accept", async () => {
    const [node, datacenter] = ["n".repeat(128), "d".repeat(128)];
    const predecessors = Array.from({ length: MAX_PREDECESSORS }, () => ({ publicKey: keyHex(2), untilMs: NOW_MS }));
    const pin = { ...pinWithTerms(node, 1, { datacenter, nodeId: "i".repeat(36), predecessors }), datacenter };
    await putPin(pin);
    expect((await readPins(consul, datacenter)).pins).toEqual([pin]);
  });

  test("a successor that has read the predecessor's pin trusts its own key at once", async () => {
    const pins = new PinStore([(await start(1, "a"))!]);
    pins.setOwnPin((await start(2, "b"))!);
    expect(pins.trustOf({ record: NODE, key: { hex: keyHex(2) } }).trust).toBe("pinned");
  });
});

describe.each<[string, (pins: PinStore) => Promise<unknown>]>([
  ["syncPins", (pins) => syncPins(consul, "dc1", { pins, rotations: new RotationReader() })],
  ["syncNodePin", (pins) => syncNodePin(consul, NODE, { pins, rotations: new RotationReader() })],
])("%s with terms", (_, sync) => {
  let pins: PinStore;
  let successions: number;
  beforeEach(async () => {
    pins = new PinStore([]);
    successions = 0;
    pins.onSuccession(() => (successions += 1));
    await start(1, "a");
    await sync(pins);
  });

  /** Reads KV, and returns the seeds of the keys whose new records the reader accepts. */
  async function accepted(): Promise<number[]> {
    await sync(pins);
    return [1, 2, 3].filter((seed) => pins.trustOf({ record: NODE, key: { hex: keyHex(seed) } }).refused === undefined);
  }

  test("pins a successor, which inherits no former keys", async () => {
    await start(2, "a", { rotations: [rotation(1, 2, 2)] });
    expect([await accepted(), successions]).toEqual([[2], 0]);
    await start(3, "b");
    expect([await accepted(), successions, pins.formerKeysOf("n1", "dc1")]).toEqual([[3], 1, []]);
    expect(pins.describeKvConflict("n1", "dc1")).toBeUndefined();
  });

  test.each<[string, () => Promise<unknown>]>([
    ["a whole machine", () => start(2, "b")],
    ["a rotation", () => start(2, "a", { rotations: [rotation(1, 2, 2)] })],
    ["the pruning of the pin", () => consul.kvDelete(pinKey("dc1", "n1"))],
  ])("pins a successor after a restart, although it has missed %s", async (_what, miss) => {
    const stateDir = tempDir("pins-");
    writePins(stateDir, pins.all());
    await miss();
    await start(3, "c");
    pins = new PinStore(readPinFile(stateDir));
    expect(await accepted()).toEqual([3]);
  });

  test("refuses another key if only a lagging server has another ID", async () => {
    const [leader, lagging] = [new KvStore(), new KvStore()];
    leader.nodeIds.set("n1", "a");
    lagging.nodeIds.set("n1", "earlier");
    consul.nodeEntry = (node, options?: ReadOptions) =>
      (options?.consistency === "consistent" ? leader : lagging).nodeEntry(node);
    await putPin(pinWithTerms("n1", 2, { nodeId: "earlier" }));
    expect(await accepted()).toEqual([1]);
  });

  test.each(["a", "", undefined])("refuses another key while the catalog has the ID %j", async (nodeId) => {
    if (nodeId === undefined) consul.nodeIds.clear();
    else consul.nodeIds.set("n1", nodeId);
    await putPin(pinWithTerms("n1", 2, { nodeId: "b" }));
    expect(await accepted()).toEqual([1]);
  });

  test.each<[string, Pin]>([
    ["that the owner has dropped", clusterPin("n1", 1)],
    ["of another key", pinWithTerms("n1", 2, { nodeId: "a" })],
    ["of another node", pinWithTerms("n2", 1, { nodeId: "a" })],
    ["of another datacenter", pinWithTerms("n1", 1, { nodeId: "a", datacenter: "dc2" })],
    ["that are no envelope", clusterPin("n1", 1, { terms: "AAAA" })],
  ])("stays strict with terms %s", async (_what, { terms }) => {
    await putPin(clusterPin("n1", 1, { terms }));
    await sync(pins);
    consul.nodeIds.set("n1", "b");
    await putPin(pinWithTerms("n1", 2, { nodeId: "b" }));
    expect(await accepted()).toEqual([1]);
  });

  test("adds the terms to a pin of release 0.10", async () => {
    pins = new PinStore([clusterPin("n1", 1)]);
    await sync(pins);
    await start(2, "b");
    expect(await accepted()).toEqual([2]);
  });

  test.each([false, true])("refuses the terms from before a new node ID (after a strict pin: %s)", async (isStrict) => {
    await start(1, "wiped", { allowNameReuse: !isStrict });
    expect([await accepted(), successions]).toEqual([[1], 0]);
    await putPin(pinWithTerms("n1", 1, { nodeId: "a" }));
    await sync(pins);
    await putPin(pinWithTerms("n1", 2, { nodeId: "wiped" }));
    expect(await accepted()).toEqual([1]);
  });

  test("does not take a former key for a successor", async () => {
    const step = rotation(1, 2, 2);
    await consul.kvPut(rotationKey(step), JSON.stringify(rotationDocument(step)));
    pins.applyRotations([step]);
    consul.nodeIds.set("n1", "wiped");
    expect([await accepted(), successions]).toEqual([[2], 0]);
  });

  test("keeps a name that is on the allow-list", async () => {
    pins.overrideFromAllowList("dc1", [clusterPin("n1", 1)]);
    await start(2, "b");
    expect(await accepted()).toEqual([1]);
    pins.overrideFromAllowList("dc1", []);
    expect(await accepted()).toEqual([2]);
  });

  test("does not ask the catalog about an unchanged pin", async () => {
    consul.nodeEntry = () => Promise.reject(new Error("not expected"));
    expect(await accepted()).toEqual([1]);
  });
});
