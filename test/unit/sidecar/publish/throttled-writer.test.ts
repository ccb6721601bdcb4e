import { Backoff } from "../../../../src/runtime/limits/backoff.js";
import { TokenBucket } from "../../../../src/runtime/limits/token-bucket.js";
import { ThrottledWriter } from "../../../../src/sidecar/publish/throttled-writer.js";

function createWriter(options: { perS?: number; burst?: number } = {}) {
  const written: number[] = [];
  let broken = false;
  let monoMs = 0;
  const under = new ThrottledWriter<number>({
    hasChanged: (before, now) => Math.abs(before - now) >= 10,
    budget: new TokenBucket(options.perS ?? 1, options.burst ?? 2),
    backoff: new Backoff(() => 0.5, { initialMs: 1_000, maxMs: 8_000 }),
    random: () => 0,
    monoMs: () => monoMs,
  });
  return {
    under,
    written,
    break: (is: boolean) => (broken = is),
    forget: () => under.forget(),
    offer: async (value: number, nowMs: number) => {
      try {
        monoMs = nowMs;
        return await under.offer(value, 100_000, () => {
          if (broken) return Promise.reject(new Error("no quorum"));
          written.push(value);
          return Promise.resolve();
        });
      } catch {
        return "threw";
      }
    },
  };
}

describe("ThrottledWriter", () => {
  test("writes the first and a changed value at once, and an unchanged one after the interval", async () => {
    const p = createWriter();
    expect(await p.offer(0, 0)).toBe("written");
    expect(await p.offer(9, 5_000)).toBe("not-due");
    expect(await p.offer(10, 10_000)).toBe("written");
    expect(await p.offer(10, 109_999)).toBe("not-due");
    expect(await p.offer(10, 110_000)).toBe("written");
    expect(p.written).toEqual([0, 10, 10]);
  });

  test("defers a constantly changing value when the budget is spent, and writes it later", async () => {
    const p = createWriter({ perS: 0.01, burst: 2 });
    const outcomes: string[] = [];
    for (let beat = 0; beat < 30; beat++) outcomes.push(await p.offer(beat % 2 === 0 ? 0 : 100, beat * 5_000));
    expect(outcomes.filter((o) => o === "written").length).toBeLessThanOrEqual(2 + 1.5);
    expect(outcomes).toContain("deferred");
  });

  test("keeps one token for a change when it rewrites an unchanged value", async () => {
    const p = createWriter({ perS: 0.001, burst: 2 });
    expect(await p.offer(0, 0)).toBe("written");
    expect(await p.offer(0, 200_000)).toBe("deferred");
    expect(await p.offer(10, 205_000)).toBe("written");
  });

  test("backs off during an outage, and then writes only the newest value", async () => {
    const p = createWriter({ perS: 1, burst: 2 });
    await p.offer(0, 0);
    p.break(true);
    const outcomes: string[] = [];
    for (let beat = 1; beat <= 60; beat++) outcomes.push(await p.offer(beat * 100, beat * 1_000));
    const tries = outcomes.filter((o) => o === "threw").length;
    expect(tries).toBeGreaterThan(5);
    expect(tries).toBeLessThan(15);
    p.break(false);
    for (let beat = 61; beat <= 80; beat++) await p.offer(6_100, beat * 1_000);
    expect(p.written).toEqual([0, 6_100]);
  });

  test("keeps a hasten() that comes during a write, but not one between the reservation and its write", async () => {
    const { under } = createWriter({ burst: 3 });
    await under.offer(0, 100_000, async () => under.hasten());
    expect(under.reserve(0)).toEqual({ reason: "hastened" });
    under.hasten();
    await under.write(1, 100_000, async () => {});
    expect(under.reserve(1)).toEqual({ outcome: "not-due" });
  });

  test("writes at the next offer after forget()", async () => {
    const p = createWriter();
    await p.offer(0, 0);
    p.forget();
    expect(await p.offer(0, 5_000)).toBe("written");
  });
});
