import * as fc from "fast-check";
import { CLOCK_ERROR_ESTIMATE } from "../../../../../src/sidecar/probe/stamp/stamp-packet.js";
import { ntpFromUnixNs, timestampDifferenceNs } from "../../../../../src/sidecar/probe/stamp/ntp-time.js";

const unixNs = fc.bigInt({ min: 0n, max: 4_000_000_000n * 1_000_000_000n });

describe("ntpFromUnixNs", () => {
  test("converts the Unix epoch, half a second, and the start of NTP era 1 (2036-02-07T06:28:16Z)", () => {
    expect(ntpFromUnixNs(0n)).toBe(0x83aa7e80_00000000n);
    expect(ntpFromUnixNs(500_000_000n)).toBe(0x83aa7e80_80000000n);
    expect(ntpFromUnixNs(2_085_978_496n * 1_000_000_000n)).toBe(0n);
  });
});

describe("timestampDifferenceNs", () => {
  test("is exact to the nanosecond, in both orders and across the end of an era", async () => {
    await fc.assert(
      fc.property(unixNs, fc.bigInt({ min: 0n, max: 10n ** 12n }), (time, later) => {
        const [a, b] = [ntpFromUnixNs(time), ntpFromUnixNs(time + later)];
        expect(timestampDifferenceNs(b, a, CLOCK_ERROR_ESTIMATE)).toBe(later);
        expect(timestampDifferenceNs(a, b, CLOCK_ERROR_ESTIMATE)).toBe(-later);
      }),
    );
    expect(
      timestampDifferenceNs((1n << 32n) | 5n, (0xffff_ffffn << 32n) | 999_999_995n, 0x4000 | CLOCK_ERROR_ESTIMATE),
    ).toBe(1_000_000_010n);
  });
});

describe("CLOCK_ERROR_ESTIMATE", () => {
  test("encodes an error of 0.1 ms", () => {
    const [scale, multiplier] = [(CLOCK_ERROR_ESTIMATE >> 8) & 0x3f, CLOCK_ERROR_ESTIMATE & 0xff];
    expect(multiplier * 2 ** (scale - 32)).toBeCloseTo(1e-4, 6);
  });
});
