import { formatPin, parsePin, type Pin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { identity, verifiedBeacon } from "../../../harness/records.js";
import { keyHex, rotation } from "../../../harness/rotations.js";
import { clusterPin } from "../../../harness/pins.js";

const pin = (seed: number, more: Partial<Pin> = {}) => clusterPin("n1", seed, more);

describe("PinStore.rotationsOf", () => {
  test("returns nothing for a node without a pin", () => {
    expect(new PinStore([]).rotationsOf("n1", "dc1")).toEqual([]);
  });

  test("returns only the rotations after one that is unknown", () => {
    const pins = new PinStore([pin(4, { formerKeys: [1, 2, 3].map(keyHex) })]);
    const last = rotation(3, 4, 9);
    pins.applyRotations([rotation(1, 2, 5), last]);
    expect(pins.rotationsOf("n1", "dc1")).toEqual([last]);
  });
});

describe("PinStore.formerKeysOf", () => {
  test("knows the former keys after a restart, before any rotation is read again", () => {
    const running = new PinStore([pin(1)]);
    running.applyRotations([rotation(1, 2, 5), rotation(2, 3, 9)]);
    const restarted = new PinStore(running.all());
    expect(restarted.formerKeysOf("n1", "dc1")).toEqual([1, 2].map(keyHex));
    expect(restarted.formerKeysOf("n2", "dc1")).toEqual([]);
  });
});

describe("PinStore.replace", () => {
  test("trusts only the new pins, and changes the version", () => {
    const pins = new PinStore([pin(1), pin(3, { node: "n2" })]);
    const { version } = pins;
    pins.replace([pin(2)]);
    const trustIn = (seed: number) => pins.trustOf(verifiedBeacon({ node: "n1" }, identity(seed))).trust;
    expect([trustIn(1), trustIn(2)]).toEqual(["pin-conflict", "pinned"]);
    expect(pins.all()).toEqual([pin(2)]);
    expect(pins.version).not.toBe(version);
  });
});

describe("parsePin", () => {
  const expected = { node: "n1", datacenter: "dc1" };

  test("returns the pin of the expected node", () => {
    expect(parsePin(formatPin(pin(1)), expected)).toEqual({ ...expected, publicKey: keyHex(1) });
  });

  test.each([{ node: "n2" }, { datacenter: "dc2" }, { publicKey: "abcd" }])(
    "returns null for a pin with %j",
    (more) => {
      expect(parsePin(formatPin(pin(1, more)), expected)).toBeNull();
    },
  );
});
