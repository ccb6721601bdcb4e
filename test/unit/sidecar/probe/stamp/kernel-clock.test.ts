import { KernelClock } from "../../../../../src/sidecar/probe/stamp/kernel-clock.js";

const MS = 1_000_000n;

/** Each reading of the wall clock takes `host.readingNs`, and happens in the middle of that time. */
function bench(firstReadingNs = 200n) {
  const host = { nowNs: 5_000n * MS, offsetNs: 1_795_464_000_000n * MS, readingNs: firstReadingNs };
  const clock = new KernelClock({
    monotonicNs: () => host.nowNs,
    wallNs: () => (host.nowNs += host.readingNs) - host.readingNs / 2n + host.offsetNs,
  });
  clock.synchronize();
  host.readingNs = 200n;
  /** Lets a packet arrive and `meanwhile` happen before it is read. Returns the error of its converted time. */
  const errorNs = (meanwhile: () => unknown = () => {}): number | "unknown" => {
    const arrivedNs = (host.nowNs += 1_000n * MS);
    const stampNs = arrivedNs + host.offsetNs;
    host.nowNs += 30n * MS;
    meanwhile();
    const time = clock.toMonotonic(stampNs);
    return time === "unknown" ? time : Math.abs(Number(time - arrivedNs));
  };
  return { host, errorNs };
}

describe("KernelClock", () => {
  test("converts a timestamp without the time that its packet has waited", () => {
    expect(bench().errorNs()).toBeLessThanOrEqual(100);
  });

  test("does not take the correction of slow first readings for a step", () => {
    expect(bench(80_000n).errorNs()).toBeLessThanOrEqual(100);
  });

  test("is not disturbed by an interruption while it reads the clocks", () => {
    const { host, errorNs } = bench();
    host.readingNs = 40n * MS;
    expect(errorNs()).toBeLessThanOrEqual(100);
  });

  test.each([3_600_000n * MS, -3_600_000n * MS, MS, -MS, 20_000n, -20_000n])(
    "refuses a timestamp from before a step of the wall clock by %s ns, and converts the next one",
    (stepNs) => {
      const { host, errorNs } = bench();
      expect(errorNs(() => (host.offsetNs += stepNs))).toBe("unknown");
      expect(errorNs()).toBeLessThanOrEqual(100);
    },
  );
});
