import {
  columnsOf,
  type FaultPeriod,
  HISTORY_STEP_MS,
  levelsOf,
  lossesOf,
  momentOf,
  STEPS_PER_DAY,
} from "../../../../src/page/charts/columns.js";

const START_MS = 6_000_000 * HISTORY_STEP_MS;
const at = (minute: number): number => START_MS + minute * 60_000;
const atMs = at(40) - 1;
const STEPS = {
  g: { p50Us: 400, toLossRatio: 0, fromLossRatio: 0 },
  l: { p50Us: 400, toLossRatio: 0.4, fromLossRatio: 0 },
  x: { toLossRatio: 1, fromLossRatio: 0 },
  "-": null,
};

/** Each of the eight letters is a step: good, lossy, without a reply, or not measured. */
const historyOf = (steps: string) =>
  Array.from(steps.padStart(STEPS_PER_DAY, "-"), (letter) => STEPS[letter as keyof typeof STEPS]);

function fault(since: number, until: number, isCertain = true): FaultPeriod {
  return { level: "bad", kind: "loss", sinceMs: at(since), untilMs: at(until), isCertain };
}

/** Returns the minutes at which the chart of the last 40 minutes turns bad, and good again. */
function edgesOf(steps: string, faults: FaultPeriod[]): number[] {
  const columns = columnsOf({ sinceMs: at(0), untilMs: atMs }, atMs);
  const levels = levelsOf(columns, historyOf(steps), faults, { atMs });
  return columns.flatMap(({ sinceMs }, i) =>
    levels[i] === levels[i - 1] ? [] : Math.round((sinceMs - at(0)) / 60_000),
  );
}

describe("levelsOf", () => {
  test.each<[string, string, FaultPeriod[], number[]]>([
    ["a node's outage in which its peers stopped probing it", "gl---lgg", [fault(7, 27, false)], [7, 27]],
    ["an outage that began before its known start", "gxxxxxxx", [fault(23, 40)], [5]],
    ["an outage that is known in two parts", "glxxxxlg", [fault(7, 16), fault(22, 31)], [7, 31]],
    ["two faults with replies between them", "glllllgg", [fault(7, 16), fault(22, 26)], [7, 16, 22, 26]],
    ["a fault whose averages outlast it", "gglxxggg", [fault(12, 21)], [12, 21]],
    ["a link that did not exist during its node's fault", "------gg", [fault(2, 12, false)], []],
  ])("draws %s", (_, steps, faults, edges) => {
    expect(edgesOf(steps, faults)).toEqual(edges);
  });
});

describe("momentOf", () => {
  test("has no value for the part of the first step that precedes the first measurement", () => {
    const times = { atMs, historySinceMs: at(38) };
    const valueAt = (minute: number) =>
      momentOf(historyOf("g"), { sinceMs: at(minute), untilMs: at(minute + 0.5) }, times);
    expect([valueAt(36), valueAt(38)]).toEqual([null, STEPS.g]);
  });
});

describe("lossesOf", () => {
  function lossEdgesOf(steps: string, faults: FaultPeriod[]): number[] {
    const columns = columnsOf({ sinceMs: at(0), untilMs: atMs }, atMs);
    const losses = lossesOf(columns, historyOf(steps), faults, { atMs });
    return columns.flatMap(({ sinceMs }, i) =>
      losses[i] === (losses[i - 1] ?? 0) ? [] : Math.round((sinceMs - at(0)) / 60_000),
    );
  }

  test.each<[string, string, FaultPeriod[], number[]]>([
    ["although the next step still has it", "ggllgggg", [fault(11, 13)], [11, 13]],
    [
      "although large packets fail next",
      "ggllgggg",
      [fault(11, 12), { ...fault(14, 19), kind: "large-packets" }],
      [11, 12],
    ],
    ["and keeps a later loss that is no fault", "gglgglgg", [fault(11, 13)], [11, 13, 25, 30]],
  ])("ends the loss with its fault, %s", (_, steps, faults, edges) => {
    expect(lossEdgesOf(steps, faults)).toEqual(edges);
  });
});
