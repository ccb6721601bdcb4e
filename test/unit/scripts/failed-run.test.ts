/** Runs failed-run.fixture.ts with the settings of the tests on real agents, and checks what a maintainer gets. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

const { default: config } = await import(join(projectRoot(), "jest.config.mjs"));
const { capture, JEST_NODE_FLAGS } = await import(join(projectRoot(), "scripts/children.mjs"));
const { Summary } = await import(join(projectRoot(), "scripts/jest/summary.mjs"));

interface FileResult {
  message: string;
  assertionResults: { title: string; status: string; failureMessages: string[] }[];
}

async function runFixture(env: NodeJS.ProcessEnv, ...flags: string[]): Promise<FileResult> {
  const agents = { ...config.projects.at(-1), globalSetup: undefined, testMatch: ["**/failed-run.fixture.ts"] };
  const TMPDIR = tempDir("failed-run-");
  const file = join(TMPDIR, "result.json");
  const jest = [process.execPath, ...JEST_NODE_FLAGS, "node_modules/jest/bin/jest.js", "--json", "--outputFile", file];
  await capture([...jest, "--config", JSON.stringify(agents), ...flags], { env: { ...env, TMPDIR, FORCE_COLOR: "0" } });
  return JSON.parse(readFileSync(file, "utf8")).testResults[0];
}

let result: FileResult;
let summaryLines: string[];

beforeAll(async () => {
  Object.assign(process.env, { XDG_CACHE_HOME: tempDir("cache-"), HYPERCORE_TEST_RUN: "trial" });
  result = await runFixture(process.env);
  const summary = new Summary({ noSkips: true });
  summary.add([result]);
  summaryLines = summary.lines();
});

test.each([
  ["broken step", /not within 0.5 s/],
  ["later step", /Not run, because this step failed: broken step/],
  ["later case", /Not run, because this step failed: broken step/],
  ["safety check", /^passed$/],
  ["step of another lab", /^passed$/],
  ["step after the timeout", /Not run, because this step failed: slow step/],
])("scenario: the %s ends with %s", (name, outcome) => {
  const found = result.assertionResults.find(({ title }) => title === name);
  expect(found?.failureMessages[0] ?? found?.status).toMatch(outcome);
});

test("eventually: jest points at the assertion that failed", () => {
  expect(result.message).toMatch(/> \d+ \| +expect\("second assertion"\)/);
});

test("Summary: fails a focus that skips no test", () => {
  expect(summaryLines).toContainEqual(expect.stringMatching(/^failed: .*remove `\.only`/));
});

test("Summary: names the directory with the logs of a running lab, and of one that ended before the failure", () => {
  const directory = /^logs: (.+)/m.exec(summaryLines.join("\n"))?.[1] ?? "";
  const paths = readdirSync(directory, { recursive: true }).join("\n");
  expect(paths.match(/\w+\/log$/gm)?.sort()).toEqual(["ended/log", "running/log"]);
});

test("environment: keeps nothing of a file that passes", async () => {
  const XDG_CACHE_HOME = tempDir("cache-");
  const { assertionResults } = await runFixture({ ...process.env, XDG_CACHE_HOME }, "-t", "ends its lab");
  expect(assertionResults).toContainEqual(expect.objectContaining({ title: "ends its lab", status: "passed" }));
  expect(existsSync(join(XDG_CACHE_HOME, "hypercore-ibrl"))).toBe(false);
});
