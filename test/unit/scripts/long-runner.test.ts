/** Tests how `npm run test:long` schedules its suites, and what its record says of them. */
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

const { runSuites, plannedMinutes } = await import(join(projectRoot(), "scripts/long/schedule.mjs"));
const { RunRecord } = await import(join(projectRoot(), "scripts/long/record.mjs"));

const CALM = { meanRatio: 0.02, peakRatio: 0.1 };
const STARVED = { meanRatio: 0.3, peakRatio: 0.8 };

interface Suite {
  name: string;
  minutes: number;
  alone?: boolean;
  result?: { passed: boolean; pressure?: typeof CALM } | "interrupted";
}

/** Returns each start as the names of the suites that were running then, the new one last. */
async function startsOf(suites: Suite[], options = {}): Promise<string[]> {
  const running = new Set<string>();
  const starts: string[] = [];
  const run = async ({ name, result = { passed: true } }: Suite) => {
    starts.push([...running.add(name)].join("+"));
    await nextTurn();
    running.delete(name);
    return result === "interrupted" ? undefined : result;
  };
  await runSuites(suites, { run, minutesLeft: () => Infinity, repeats: true, ...options });
  return starts;
}

const suite = (name: string, rest: Partial<Suite> = {}): Suite => ({ name, minutes: 10, ...rest });

describe("runSuites", () => {
  test("runs two suites at a time, and then those that need the machine alone", async () => {
    const suites = [suite("lone", { alone: true }), suite("a"), suite("b"), suite("c")];
    expect(await startsOf(suites)).toEqual(["a", "a+b", "b+c", "lone"]);
    expect(plannedMinutes(suites)).toBe(30);
  });

  test("repeats a failure under pressure once and alone, and no other failure", async () => {
    const suites = [
      suite("starved", { result: { passed: false, pressure: STARVED } }),
      suite("calm", { result: { passed: false, pressure: CALM } }),
      suite("unmeasured", { result: { passed: false } }),
    ];
    const firstAttempts = ["starved", "starved+calm", "calm+unmeasured"];
    expect(await startsOf(suites)).toEqual([...firstAttempts, "starved"]);
    expect(await startsOf(suites, { repeats: false })).toEqual(firstAttempts);
  });

  test("leaves out a suite that cannot end in the time that is left", async () => {
    expect(await startsOf([suite("long", { minutes: 40 }), suite("short")], { minutesLeft: () => 30 })).toEqual([
      "short",
    ]);
  });

  test("starts nothing after an interruption", async () => {
    const suites = [suite("a", { result: "interrupted" }), suite("b"), suite("c"), suite("lone", { alone: true })];
    expect(await startsOf(suites)).toEqual(["a", "a+b"]);
  });
});

describe("RunRecord", () => {
  const file = () => join(tempDir("ibrl-long-"), "results/record.jsonl");
  const run = (name: string, commit: string, passed: boolean, isAlone = false) => ({
    suite: name,
    commit: commit.repeat(40),
    passed,
    isAlone,
    minutes: 12.4,
    pressure: passed ? CALM : undefined,
  });

  test("shows the last run of each suite, and does not hide a failure of the same commit", () => {
    const record = new RunRecord(file(), "0.13.0");
    for (const each of [
      run("fixed", "a", false),
      run("flaky", "a", false),
      run("flaky", "a", true, true),
      run("broken", "a", true),
      run("fixed", "b", true),
      run("broken", "b", false),
    ])
      record.add(each);
    const suites = ["fixed", "flaky", "broken", "new"];
    expect(record.table(suites).split("\n").slice(2)).toEqual([
      "| fixed  | passed                    | bbbbbbbb | 12      | 2 %, 10 %                        |",
      "| flaky  | failed, then passed alone | aaaaaaaa | 12      | 2 %, 10 %                        |",
      "| broken | failed                    | bbbbbbbb | 12      | unknown                          |",
      "| new    | not run                   |          |         |                                  |",
    ]);
    expect(suites.filter((name) => record.hasPassed(name))).toEqual(["fixed", "flaky"]);
  });

  test("keeps a pass for the next call, but not for the next release", () => {
    const path = file();
    new RunRecord(path, "0.13.0").add(run("soak", "a", true));
    expect(["0.13.0", "0.14.0"].map((version) => new RunRecord(path, version).hasPassed("soak"))).toEqual([
      true,
      false,
    ]);
  });
});
