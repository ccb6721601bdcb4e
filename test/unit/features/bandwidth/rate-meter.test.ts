/** Checks the rate that RateMeter finds for simulated transfers. */
import { RateMeter, type MeasuredRate } from "../../../../src/features/bandwidth/rate-meter.js";
import { seededRandom } from "../../../harness/seeded-random.js";

/** Simulates a transfer at `mbit(ms)` Mbit/s, including headers, until the meter has a result. */
function measure(mbit: (ms: number) => number, limitMs = 10_000): { span: MeasuredRate | undefined; ms: number } {
  const meter = new RateMeter();
  let octets = 0;
  for (let ms = 0; ms < limitMs; ms += 1) {
    octets += (mbit(ms) * 125 * 1_448) / 1_500;
    if (!meter.count(ms, Math.round(octets))) continue;
    const span = meter.result();
    if (span !== undefined) return { span, ms };
  }
  return { span: meter.secondHalfRate(), ms: limitMs };
}
const relativeError = (span: MeasuredRate | undefined, mbit: number) => Math.abs((span?.kbit ?? 0) / 1_000 / mbit - 1);

describe("RateMeter", () => {
  test.each([10, 100, 1_000, 10_000])("measures a constant %i Mbit/s within one percent", (mbit) => {
    const { span, ms } = measure(() => mbit);
    expect(span?.isSteady).toBe(true);
    expect(relativeError(span, mbit)).toBeLessThan(0.01);
    expect(ms).toBeLessThan(1_500);
  });

  test("ignores TCP slow start and a token bucket's initial burst", () => {
    expect(relativeError(measure((ms) => Math.min(940, 10 * 2 ** (ms / 100))).span, 940)).toBeLessThan(0.02);
    expect(relativeError(measure((ms) => (ms < 80 ? 2_000 : 100)).span, 100)).toBeLessThan(0.02);
  });

  test("ignores a pause that a burst makes up for", () => {
    const { span } = measure((ms) => (ms >= 300 && ms < 330 ? 0 : ms >= 330 && ms < 360 ? 200 : 100));
    expect(relativeError(span, 100)).toBeLessThan(0.03);
  });

  test("gives up after two seconds if the rate never settles, and reports it as unsteady", () => {
    const random = seededRandom(3);
    const { span, ms } = measure((ms_) => (Math.floor(ms_ / 50) % 2 === 0 ? 500 : 100) * (0.5 + random()));
    expect(span?.isSteady).toBe(false);
    expect(ms).toBeGreaterThanOrEqual(2_000);
    expect(ms).toBeLessThan(2_200);
  });

  test("returns no rate if too little arrives for one window", () => {
    expect(measure(() => 0.001, 3_000).span).toBeUndefined();
  });
});
