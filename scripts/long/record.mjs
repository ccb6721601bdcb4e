// Keeps the results of the long suites in a file, with one line of JSON for each finished run:
// { suite, version, commit, passed, isAlone, minutes, pressure }. An interrupted run leaves no line.
import { appendFileSync, existsSync, mkdirSync, readFileSync } from "node:fs";
import { dirname } from "node:path";

export class RunRecord {
  /** Only the runs of this version of the package count, so each release begins with none. */
  constructor(file, version) {
    this.file = file;
    this.version = version;
  }

  add(run) {
    mkdirSync(dirname(this.file), { recursive: true });
    appendFileSync(this.file, `${JSON.stringify({ version: this.version, ...run })}\n`);
  }

  hasPassed(suite) {
    return this.#runsOf(suite).at(-1)?.passed === true;
  }

  /** Returns a Markdown table with the last run of each suite. */
  table(suites) {
    const rows = [
      ["Suite", "Result", "Commit", "Minutes", "CPU pressure: mean, worst minute"],
      ...suites.map((suite) => [suite, ...cellsOf(this.#runsOf(suite))]),
    ];
    const widths = rows[0].map((_, column) => Math.max(...rows.map((row) => row[column].length)));
    rows.splice(
      1,
      0,
      widths.map((width) => "-".repeat(width)),
    );
    return rows.map((row) => `| ${row.map((cell, column) => cell.padEnd(widths[column])).join(" | ")} |`).join("\n");
  }

  #runsOf(suite) {
    const lines = existsSync(this.file) ? readFileSync(this.file, "utf8").split("\n").filter(Boolean) : [];
    return lines.map((line) => JSON.parse(line)).filter((run) => run.suite === suite && run.version === this.version);
  }
}

function cellsOf(runs) {
  const last = runs.at(-1);
  if (last === undefined) return ["not run", "", "", ""];
  const { commit, minutes, pressure } = last;
  const percent = (ratio) => `${Math.round(ratio * 100)} %`;
  const pressureText = pressure ? `${percent(pressure.meanRatio)}, ${percent(pressure.peakRatio)}` : "unknown";
  return [resultOf(runs), commit.slice(0, 8), minutes.toFixed(0), pressureText];
}

/** A pass never hides a failure of the same commit. */
function resultOf(runs) {
  const { passed, commit, isAlone } = runs.at(-1);
  if (!passed) return "failed";
  const hasFailed = runs.some((run) => run.commit === commit && !run.passed);
  return hasFailed ? `failed, then passed${isAlone ? " alone" : ""}` : "passed";
}
