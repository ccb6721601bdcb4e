// Adds up the results of several runs of jest and of the static checks. The last line that it prints is
// `N passed, N failed, N skipped`, which counts only tests. A test file that did not run counts as one.
import { existsSync } from "node:fs";
import { relative } from "node:path";
import { formatElapsed } from "../../src/dev/progress.js";
import { root } from "../children.mjs";
import { keptLogsOf } from "./kept-logs.mjs";

/** test/harness/needs.ts wraps skipped tests in a `describe` whose title is this prefix followed by the reason. */
const SKIP_TITLE_PREFIX = "not run: ";
const LACKS_PACKAGE = /Debian package/;
/** Only micromamba provides the newer Nomad. */
const LACKS_AGENT = /^needs (Consul|micromamba)/;
const SLOWEST_FILES = 10;
const NO_REASON = "skipped without a reason, by `.only`, `.skip` or `.todo`";

/** Names the failed tests in jest's result for one file. */
export function failuresOf({ name, status, assertionResults }) {
  const titles = assertionResults.filter((test) => test.status === "failed").map(({ fullName }) => fullName);
  if (titles.length === 0 && status === "failed") titles.push("the suite could not run");
  return titles.map((title) => `${relative(root, name)}: ${title}`);
}

export class Summary {
  notes = [];
  /** Names of the tests that passed only on a retry. */
  flaky = [];
  /** The result of `check()`, if the static checks ran. */
  checks;
  #passed = 0;
  #failed = [];
  #skipped = [];
  #stages = [];
  #files = [];

  /** With `noSkips`, a skipped test fails if it gives no reason, lacks an agent or a package, or is a long test. */
  constructor({ noSkips }) {
    this.noSkips = noSkips;
  }

  get hasFailed() {
    return this.#failed.length > 0 || this.checks?.failed.length > 0;
  }

  fail(what) {
    this.#failed.push(what);
  }

  skip(file, reason) {
    const isAvoidable = reason.endsWith(NO_REASON) || LACKS_AGENT.test(reason) || LACKS_PACKAGE.test(reason);
    const path = relative(root, file);
    const isFailure = this.noSkips && (isAvoidable || path.startsWith("test/long/"));
    (isFailure ? this.#failed : this.#skipped).push(`${path}: ${reason}`);
  }

  /** Takes jest's result for each file. */
  add(results) {
    for (const file of results) {
      this.#files.push({ name: file.name, elapsedMs: file.endTime - file.startTime });
      this.#failed.push(...failuresOf(file));
      for (const { status, ancestorTitles, fullName } of file.assertionResults) {
        if (status === "passed") this.#passed += 1;
        if (status !== "pending" && status !== "todo") continue;
        const title = ancestorTitles.find((each) => each.startsWith(SKIP_TITLE_PREFIX));
        this.skip(file.name, title?.slice(SKIP_TITLE_PREFIX.length) ?? `${fullName}: ${NO_REASON}`);
      }
    }
  }

  async timed(stage, run) {
    const startedAt = performance.now();
    const result = await run();
    const elapsedMs = performance.now() - startedAt;
    if (elapsedMs >= 1_000) this.#stages.push(`${stage} ${formatElapsed(elapsedMs)}`);
    return result;
  }

  lines() {
    const skipped = this.#skipped;
    return [
      ...this.#slowestLines(),
      ...[...new Set(skipped)].map((line) => `skipped: ${skipped.filter((each) => each === line).length} of ${line}`),
      ...(skipped.some((line) => LACKS_PACKAGE.test(line)) ? ["`npm run test:setup` installs these packages."] : []),
      ...this.notes,
      ...this.flaky.map((test) => `flaky, passed only on a retry: ${test}`),
      ...this.#failed.map((test) => `failed: ${test}`),
      ...this.#files
        .map(({ name }) => keptLogsOf(name))
        .flatMap((directory) => (existsSync(directory) ? `logs: ${directory}` : [])),
      ...this.#checkLines(),
      [`Took ${formatElapsed(performance.now())}`, this.#stages.join(", ")].filter(Boolean).join(": "),
      `${this.#passed} passed, ${this.#failed.length} failed, ${skipped.length} skipped`,
    ];
  }

  #slowestLines() {
    const slow = this.#files.filter(({ elapsedMs }) => elapsedMs >= 10_000).sort((a, b) => b.elapsedMs - a.elapsedMs);
    if (slow.length < 2) return [];
    const lineOf = ({ name, elapsedMs }) => `${formatElapsed(elapsedMs).padStart(13)}  ${relative(root, name)}`;
    return ["Slowest files:", ...slow.slice(0, SLOWEST_FILES).map(lineOf)];
  }

  #checkLines() {
    if (this.checks === undefined) return [];
    const { passed, failed, notRun } = this.checks;
    return [
      ...notRun.map((name) => `check not run: ${name}`),
      ...failed.map((name) => `check failed: ${name}`),
      `Static checks: ${passed.length} passed, ${failed.length} failed, ${notRun.length} not run`,
    ];
  }
}
