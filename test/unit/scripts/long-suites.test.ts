/** Tests the list of long suites against the files, because CI runs none of them. */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

const { LONG_SUITES } = await import(join(projectRoot(), "scripts/long-suites.mjs"));
const { inOrderOfStart, plannedMinutes } = await import(join(projectRoot(), "scripts/long/schedule.mjs"));
const listed = (LONG_SUITES as { tests?: string[] }[]).flatMap(({ tests = [] }) => tests);

describe("LONG_SUITES", () => {
  test("names only tests that exist", () => {
    expect(listed.filter((path) => !existsSync(join(projectRoot(), path)))).toEqual([]);
  });

  test("has a gate that takes at most four hours", () => {
    const gate = (LONG_SUITES as { gate?: boolean }[]).filter((suite) => suite.gate);
    expect(plannedMinutes(inOrderOfStart(gate))).toBeLessThanOrEqual(240);
  });

  test("has at most 45 suites, because a suite that never runs is only text to maintain", () => {
    expect(LONG_SUITES.length).toBeLessThanOrEqual(45);
  });

  test("has a suite for every long test", () => {
    const names = readdirSync(join(projectRoot(), "test/long"), { recursive: true, encoding: "utf8" });
    const files = names.filter((name) => name.endsWith(".test.ts")).map((name) => `test/long/${name}`);
    expect(files.filter((file) => !listed.some((path) => file.startsWith(path)))).toEqual([]);
  });
});
