/** Tests the last lines of `npm test`, from which CI and people learn what did not run. */
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

const { Summary } = await import(join(projectRoot(), "scripts/jest/summary.mjs"));
const name = join(projectRoot(), "test/a.test.ts");
const passed = { status: "passed", ancestorTitles: [], fullName: "works" };

function summaryOfSkip(reason: string, noSkips: boolean) {
  const summary = new Summary({ noSkips });
  const skipped = { status: "pending", ancestorTitles: [`not run: ${reason}`], fullName: "needs more" };
  summary.add([{ name, status: "focused", assertionResults: [passed, skipped, skipped] }]);
  return summary;
}

describe("Summary", () => {
  test("lists the slowest files first, and leaves out the quick ones", () => {
    const summary = new Summary({ noSkips: false });
    for (const [file, elapsedS] of Object.entries({ quick: 2, slow: 45, slowest: 200 })) {
      const times = { startTime: 1_000, endTime: 1_000 + elapsedS * 1_000 };
      summary.add([{ name: join(projectRoot(), `test/${file}.test.ts`), assertionResults: [passed], ...times }]);
    }
    expect(summary.lines().slice(0, -2)).toEqual([
      "Slowest files:",
      "   3 min 20 s  test/slowest.test.ts",
      "         45 s  test/slow.test.ts",
    ]);
  });

  test("names a missing package and its remedy, and passes", () => {
    const summary = summaryOfSkip("needs the Debian package jq", false);
    expect(summary.lines()).toEqual([
      "skipped: 2 of test/a.test.ts: needs the Debian package jq",
      "`npm run test:setup` installs these packages.",
      expect.stringMatching(/^Took/),
      "1 passed, 0 failed, 2 skipped",
    ]);
    expect(summary.hasFailed).toBe(false);
  });

  test.each([
    ["needs the Debian package nftables and curl", true],
    ["needs Consul and Nomad", true],
    ["needs micromamba on x64", true],
    ["needs root on Linux", false],
  ])("with --no-skips, a test that %s fails: %s", (reason, hasFailed) => {
    expect(summaryOfSkip(reason, true).hasFailed).toBe(hasFailed);
  });

  test.each(["pending", "todo"])("a %s test without a reason fails only with --no-skips", (status) => {
    const [strict, lenient] = [true, false].map((noSkips) => new Summary({ noSkips }));
    for (const summary of [strict, lenient])
      summary.add([{ name, status: "focused", assertionResults: [passed, { ...passed, status }] }]);
    expect([strict.hasFailed, lenient.hasFailed]).toEqual([true, false]);
    expect(strict.lines()[0]).toMatch(/^failed: test\/a.test.ts: works: skipped without a reason/);
  });

  test("with --no-skips, a long test fails whatever it is skipped for", () => {
    const summary = new Summary({ noSkips: true });
    summary.skip(join(projectRoot(), "test/long/a.test.ts"), "needs root on Linux");
    expect(summary.lines()[0]).toBe("failed: test/long/a.test.ts: needs root on Linux");
  });

  test("counts a file that could not run as a failed test", () => {
    const summary = new Summary({});
    summary.add([{ name, status: "failed", assertionResults: [] }]);
    expect([summary.hasFailed, summary.lines().at(-1)]).toEqual([true, "0 passed, 1 failed, 0 skipped"]);
  });

  test("fails for a static check, but does not count it as a test", () => {
    const summary = new Summary({});
    summary.checks = { passed: ["lint"], failed: ["format"], notRun: ["links (needs a Git checkout)"] };
    expect(summary.lines()).toEqual([
      "check not run: links (needs a Git checkout)",
      "check failed: format",
      "Static checks: 1 passed, 1 failed, 1 not run",
      expect.stringMatching(/^Took/),
      "0 passed, 0 failed, 0 skipped",
    ]);
    expect(summary.hasFailed).toBe(true);
  });
});
