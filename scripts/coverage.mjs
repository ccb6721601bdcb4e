// The report of `npm run test:coverage`. Jest instruments build/src/ and maps the counts back to the TypeScript lines.
// Jest's own text report lists lines that never ran, and then omits the branches that never ran, so the table is
// printed here from its JSON report. Code that runs only in a child process or a worker thread is not counted.
import { existsSync, readFileSync, rmSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { root } from "./children.mjs";

const DIRECTORY = join(root, "coverage");
const TRANSFORMER = join(root, "scripts/jest/source-map-transformer.mjs");
/** These directories of build/ contain generated code and the minified bundle of the web UI. */
const EXCLUDED = ["!src/proto/**", "!src/page/**"];

/**
 * Returns the flags that make jest measure coverage, and deletes the previous report. `testPaths` are the files and
 * directories that the user named. Only the matching directories of src/ are measured, because the tests of one
 * directory say little about the others.
 */
export function prepareCoverage(testPaths) {
  rmSync(DIRECTORY, { recursive: true, force: true });
  const globs = [...testPaths.map((path) => `${mirroredSource(path)}/**/*.js`), ...EXCLUDED];
  return [
    "--coverage",
    `--transform=${JSON.stringify({ "/build/src/.+\\.js$": TRANSFORMER })}`,
    `--coverageDirectory=${DIRECTORY}`,
    "--coverageReporters=json",
    "--coverageReporters=html",
    ...globs.map((glob) => `--collectCoverageFrom=${glob}`),
  ];
}

/** Returns the closest directory of src/ that mirrors a path in test/unit/. */
function mirroredSource(testPath) {
  const inUnit = relative(join(root, "test/unit"), testPath);
  let source = inUnit.startsWith("..") ? "src" : join("src", inUnit);
  while (!existsSync(join(root, source))) source = dirname(source);
  return source;
}

/** Prints one row for each file that has code which no test reached, and then the total. */
export function printCoverage() {
  const report = join(DIRECTORY, "coverage-final.json");
  if (!existsSync(report)) return;
  const files = Object.values(JSON.parse(readFileSync(report, "utf8")))
    .map(summarize)
    .sort((a, b) => a.name.localeCompare(b.name));
  const incomplete = files.filter(({ uncoveredLines }) => uncoveredLines.length > 0);
  const width = Math.max(0, ...incomplete.map(({ name }) => name.length));
  console.log(`\n${"FILE".padEnd(width)}  ${"BRANCHES".padStart(13)}  LINES WITH AN UNCOVERED BRANCH OR STATEMENT`);
  for (const file of incomplete) {
    const branches = `${`${file.covered}/${file.total}`.padStart(7)} ${percent(file).padStart(5)}`;
    console.log(`${file.name.padEnd(width)}  ${branches}  ${formatRanges(file.uncoveredLines)}`);
  }
  const sum = (field) => files.reduce((total, file) => total + file[field], 0);
  const all = { covered: sum("covered"), total: sum("total") };
  console.log(`\n${all.covered} of ${all.total} branches are covered (${percent(all)}).`);
  console.log(`${files.length - incomplete.length} of ${files.length} files are fully covered, and not listed.`);
  console.log(`Annotated source: ${relative(process.cwd(), join(DIRECTORY, "index.html"))}\n`);
}

/** In Istanbul's format, `b` and `s` hold the hit counts of the entries of `branchMap` and `statementMap`. */
function summarize({ path, b, branchMap, s, statementMap }) {
  const branches = Object.entries(branchMap).flatMap(([id, { loc, locations }]) =>
    // An `if` without `else` has no location for its second branch.
    locations.map(({ start }, at) => ({ line: start.line ?? loc.start.line, hits: b[id][at] })),
  );
  const statements = Object.entries(statementMap).map(([id, { start }]) => ({ line: start.line, hits: s[id] }));
  const lines = [...branches, ...statements].filter(({ hits }) => hits === 0).map(({ line }) => line);
  return {
    name: relative(root, path).replace(/^build\//, ""),
    covered: branches.filter(({ hits }) => hits > 0).length,
    total: branches.length,
    uncoveredLines: [...new Set(lines)].sort((x, y) => x - y),
  };
}

function percent({ covered, total }) {
  return total === 0 ? "-" : `${Math.floor((100 * covered) / total)} %`;
}

/** Formats [3, 4, 5, 9] as "3-5, 9". */
function formatRanges(lines) {
  const ranges = [];
  for (const line of lines) {
    if (ranges.at(-1)?.to === line - 1) ranges.at(-1).to = line;
    else ranges.push({ from: line, to: line });
  }
  return ranges.map(({ from, to }) => (from === to ? from : `${from}-${to}`)).join(", ");
}
