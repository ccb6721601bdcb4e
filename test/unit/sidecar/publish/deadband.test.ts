import * as fc from "fast-check";
import { deadbandDetector } from "../../../../src/sidecar/publish/significance.js";

/** Feeds one value per second, and returns the published value after each and the number of changes. */
function play(
  values: readonly (number | undefined)[],
  from: { published?: number } = {},
): { published: (number | undefined)[]; changes: number } {
  const moved = deadbandDetector({ absolute: 100, relative: 0.1 });
  let now = from.published;
  let changes = 0;
  const published = values.map((value, second) => {
    if (moved(now, value, second * 1000)) {
      now = value;
      changes += 1;
    }
    return now;
  });
  return { published, changes };
}
const times = <T>(count: number, value: T): T[] => Array.from({ length: count }, () => value);

describe("deadbandDetector", () => {
  test("reports a value that stays outside the band once, after the hold-down", () => {
    const { published, changes } = play(times(20, 500), { published: 300 });
    expect(published.indexOf(500)).toBe(10);
    expect(changes).toBe(1);
  });

  test("ignores changes within the larger of the absolute and the relative band", () => {
    expect(play(times(60, 399), { published: 300 }).changes).toBe(0);
    expect(play(times(60, 10_999), { published: 10_000 }).changes).toBe(0);
    expect(play(times(60, 11_001), { published: 10_000 }).changes).toBe(1);
  });

  test("ignores a value that flaps across the band or back into it", () => {
    expect(play(times(30, [800, 50]).flat(), { published: 400 }).changes).toBe(0);
    expect(play(times(30, [...times(9, 800), 400]).flat(), { published: 400 }).changes).toBe(0);
  });

  test("applies the hold-down to a value that becomes known or unknown", () => {
    const appeared = play([...times(5, undefined), ...times(11, 300)]);
    expect(appeared).toMatchObject({ changes: 1 });
    expect(appeared.published.at(-1)).toBe(300);
    const vanished = play(times(11, undefined), { published: 300 });
    expect(vanished.published.slice(-2)).toEqual([300, undefined]);
  });

  test("reports at most one change per hold-down for any values", async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.option(fc.integer({ min: 0, max: 10_000 }), { nil: undefined }), { maxLength: 300 }),
        (values) => {
          expect(play(values).changes).toBeLessThanOrEqual(Math.floor(values.length / 10));
        },
      ),
    );
  });
});
