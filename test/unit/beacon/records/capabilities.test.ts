import * as fc from "fast-check";
import {
  CAPABILITY_NAME_RULE,
  canonicalCapabilities,
  decodeCapabilities,
  isCapabilityName,
  KNOWN_CAPABILITIES,
  encodeCapabilities,
} from "../../../../src/beacon/records/capabilities.js";

const name = fc.oneof(fc.constantFrom(...KNOWN_CAPABILITIES), fc.stringMatching(CAPABILITY_NAME_RULE));

describe("encodeCapabilities and decodeCapabilities", () => {
  test("keep the bit number of every known capability", () => {
    const bits = Object.fromEntries(KNOWN_CAPABILITIES.map((known) => [known, encodeCapabilities([known])]));
    const expected = {
      container: 0,
      vm: 1,
      docker: 2,
      podman: 3,
      exec: 4,
      raw_exec: 5,
      java: 6,
      qemu: 7,
      kvm: 8,
      wasm: 9,
      gpu: 10,
      placer: 11,
    };
    expect(bits).toEqual(
      Object.fromEntries(Object.entries(expected).map(([known, bit]) => [known, { bits: 2 ** bit, others: [] }])),
    );
  });

  test("keep unknown capabilities as sorted, unique names", () => {
    expect(encodeCapabilities(["zfs", "vm", "arm64", "vm", "zfs"])).toEqual({ bits: 2, others: ["arm64", "zfs"] });
    expect(encodeCapabilities([])).toEqual({ bits: 0, others: [] });
  });

  test("round-trip any list of names to a sorted, unique list", async () => {
    await fc.assert(
      fc.property(fc.array(name), fc.array(name), (a, b) => {
        const { bits, others } = encodeCapabilities([...a, ...b]);
        expect(decodeCapabilities(bits, others)).toEqual(canonicalCapabilities([...b, ...a]));
        expect(encodeCapabilities([...b, ...a])).toEqual({ bits, others });
        expect(bits).toBeLessThanOrEqual(0xffff_ffff);
        expect(bits).toBeGreaterThanOrEqual(0);
      }),
    );
  });

  test("ignore unknown bits and keep all known ones", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 0xffff_ffff }), (bits) => {
        const names = decodeCapabilities(bits);
        expect(encodeCapabilities(names).bits).toBe((bits & ((1 << KNOWN_CAPABILITIES.length) - 1)) >>> 0);
      }),
    );
  });
});

describe("isCapabilityName", () => {
  test.each(["", "-x", ".x", "Docker", "a b", "a/b", "ä", "a\n", "a".repeat(33)])("rejects %j", (bad) => {
    expect(isCapabilityName(bad)).toBe(false);
    expect(() => encodeCapabilities(["vm", bad])).toThrow(RangeError);
  });

  test.each(["a", "0", "raw_exec", "containerd-driver", "x.y-z_1", "a".repeat(32)])("accepts %j", (good) => {
    expect(isCapabilityName(good)).toBe(true);
  });
});
