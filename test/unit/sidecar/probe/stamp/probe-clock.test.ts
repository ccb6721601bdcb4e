import { jest } from "@jest/globals";
import { SystemProbeClock } from "../../../../../src/sidecar/probe/stamp/probe-clock.js";

const HOUR_MS = 3_600_000;
afterEach(() => void jest.restoreAllMocks());

describe("SystemProbeClock", () => {
  test.each([1, -1])("follows a wall clock that is stepped by %i h only when it is anchored again", (hours) => {
    const clock = new SystemProbeClock();
    const readingNs = clock.monotonicNs();
    const beforeNs = clock.unixNsAt(readingNs);
    const steppedMs = Date.now() + hours * HOUR_MS;
    jest.spyOn(Date, "now").mockReturnValue(steppedMs);
    expect(clock.unixNsAt(readingNs)).toBe(beforeNs);
    clock.reanchor();
    expect(Number(clock.unixNsAt(readingNs) - beforeNs) / 1e6 / HOUR_MS).toBeCloseTo(hours, 1);
  });
});
