import * as fc from "fast-check";
import { parsePriceSchedule, scheduledPrice } from "../../../../src/sidecar/measure/price-schedule.js";

const CONSTANT = 10_000;
const DAY_MS = 86_400_000;

/** Returns the price that the schedule gives at the UTC time of day `at`. */
function priceAt(text: string, at: string, day = "2026-11-23"): unknown {
  return scheduledPrice(parsePriceSchedule(text), CONSTANT, { nowMs: () => Date.parse(`${day}T${at}Z`) }).read();
}

describe("parsePriceSchedule and scheduledPrice", () => {
  test.each([
    ["00:00:00", 5_000],
    ["05:59:59.999", 5_000],
    ["06:00:00", CONSTANT],
    ["17:59:59", CONSTANT],
    ["18:00:00", 20_000],
    ["22:59:59", 20_000],
    ["23:00:00", CONSTANT],
    ["23:59:59.999", CONSTANT],
  ])("at %s UTC the price is %d, because a range includes its start but not its end", (at, microUsd) => {
    expect(priceAt("00:00-06:00=0.005,18:00-23:00=0.02", at)).toEqual({ value: microUsd });
    expect(priceAt("18:00-23:00=0.02, 00:00-06:00=0.005", at, "1999-01-01")).toEqual({ value: microUsd });
  });

  test.each([
    ["21:59", CONSTANT],
    ["22:00", 1],
    ["23:59", 1],
    ["00:00", 1],
    ["03:59", 1],
    ["04:00", CONSTANT],
  ])("in a range across midnight, the price at %s is %d", (at, microUsd) => {
    expect(priceAt("22:00-04:00=0.000001", `${at}:00`)).toEqual({ value: microUsd });
  });

  test.each(["9:00-17:00=0.02", " 09:00 - 17:00 = 0.02 , ", "9:00–17:00=$0.02", "09:00-17:00=.02,"])(
    "%j is 09:00-17:00=0.02",
    (text) => {
      expect(priceAt(text, "09:00:00")).toEqual({ value: 20_000 });
      expect(parsePriceSchedule(text).gaps).toEqual(["00:00-09:00", "17:00-24:00"]);
    },
  );

  test("lists the gaps in which the constant price applies", () => {
    expect(parsePriceSchedule("00:00-06:00=1,18:00-23:00=2").gaps).toEqual(["06:00-18:00", "23:00-24:00"]);
    expect(parsePriceSchedule("22:00-04:00=1").gaps).toEqual(["04:00-22:00"]);
    expect(parsePriceSchedule("12:00-00:00=1,00:00-12:00=2").gaps).toEqual([]);
    expect(parsePriceSchedule("00:00-24:00=1").gaps).toEqual([]);
  });

  test.each([
    ["00:00-06:00=1,05:59-07:00=2", '"00:00-06:00=1" and "05:59-07:00=2" overlap at 05:59'],
    ["01:00-02:00=1,22:00-04:00=2", '"22:00-04:00=2" and "01:00-02:00=1" overlap at 01:00'],
    ["00:00-24:00=1,03:00-04:00=2", "overlap at 03:00"],
    ["06:00-06:00=1", "is empty"],
    ["24:00-06:00=1", "is not HH:MM-HH:MM=PRICE"],
    ["00:00-24:01=1", "is not HH:MM-HH:MM=PRICE"],
    ["00:60-02:00=1", "is not HH:MM-HH:MM=PRICE"],
    ["6-7=1", "is not HH:MM-HH:MM=PRICE"],
    ["06:00-07:00-08:00=1", "is not HH:MM-HH:MM=PRICE"],
    ["06:00-07:00", '"06:00-07:00" has no valid price'],
    ["06:00-07:00=", "has no valid price"],
    ["06:00-07:00=-1", "has no valid price"],
    ["06:00-07:00=0.0000001", "has more than six decimals"],
    ["06:00-07:00=0,02", '"06:00-07:00=0,02" has a comma in the price. Write 0.02'],
  ])("%s is refused: %s", (text, problem) => {
    expect(() => parsePriceSchedule(text)).toThrow(problem);
  });

  test("spans and gaps cover each minute of the day exactly once", async () => {
    const minute = fc.integer({ min: 0, max: 1_439 });
    const time = (of: number): string =>
      `${String(Math.floor(of / 60)).padStart(2, "0")}:${String(of % 60).padStart(2, "0")}`;
    await fc.assert(
      fc.property(fc.uniqueArray(minute, { minLength: 2, maxLength: 8 }), fc.boolean(), (marks, ring) => {
        const sorted = [...marks].sort((a, b) => a - b);
        const ends = ring ? [...sorted.slice(1), sorted[0] ?? 0] : sorted.slice(1);
        const { spans, gaps } = parsePriceSchedule(
          ends.map((end, i) => `${time(sorted[i] ?? 0)}-${time(end)}=${String(i)}`).join(),
        );
        const covered = spans.reduce((sum, { from, to }) => sum + to - from, 0);
        const open = gaps
          .map((gap) => /^(\d\d):(\d\d)-(\d\d):(\d\d)$/.exec(gap)?.slice(1).map(Number) ?? [])
          .reduce((sum, [h = 0, m = 0, h2 = 0, m2 = 0]) => sum + h2 * 60 + m2 - h * 60 - m, 0);
        expect(covered + open).toBe(1_440);
      }),
    );
  });

  test("any text parses or throws SettingsError, and a schedule has a price at any time", async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.string(), fc.stringMatching(/^[\d:=,.-]{0,40}$/)), (text) => {
        try {
          expect(parsePriceSchedule(text).gaps).toBeInstanceOf(Array);
        } catch (error) {
          expect(error).toMatchObject({ where: "--beacon-price-schedule" });
        }
      }),
    );
    const schedule = parsePriceSchedule("00:00-06:00=1,20:00-00:00=2");
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 400 * 365 * DAY_MS }), (nowMs) => {
        const { value } = scheduledPrice(schedule, CONSTANT, { nowMs: () => nowMs }).read();
        expect([CONSTANT, 1_000_000, 2_000_000]).toContain(value);
      }),
    );
  });
});
