import * as fc from "fast-check";
import { Backoff, DEFAULT_BACKOFF } from "../../../../src/runtime/limits/backoff.js";

describe("Backoff", () => {
  it("doubles the delay up to the maximum, and restores the initial delay on reset", () => {
    const backoff = new Backoff(() => 1, { initialMs: 100, maxMs: 450 });
    expect([backoff.next(), backoff.next(), backoff.next(), backoff.next()]).toEqual([100, 200, 400, 450]);
    backoff.reset();
    expect(backoff.next()).toBe(100);
  });

  it("keeps each jittered delay between half and all of the full delay, after any number of failures", async () => {
    const random = fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true });
    await fc.assert(
      fc.property(random, fc.integer({ min: 1, max: 3000 }), (sample, failures) => {
        const backoff = new Backoff(() => sample);
        for (let i = 1; i < failures; i += 1) backoff.next();
        const fullMs = Math.min(DEFAULT_BACKOFF.maxMs, DEFAULT_BACKOFF.initialMs * 2 ** (failures - 1));
        const waitMs = backoff.next();
        expect(waitMs).toBeGreaterThanOrEqual(fullMs / 2);
        expect(waitMs).toBeLessThanOrEqual(fullMs);
      }),
    );
  });
});
