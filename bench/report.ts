/**
 * Gives all benchmarks their flag parsing, statistics and output format. The table goes to stdout and progress to
 * stderr. A file is written only with `--write FILE`.
 */
import { writeFileSync } from "node:fs";
import { availableParallelism, cpus, loadavg } from "node:os";
import { basename } from "node:path";
import { parseArgs } from "node:util";

export interface Column {
  /** The key names the value in each row and in the JSON output. It includes the unit. */
  key: string;
  heading: string;
  /** The table shows this many decimals. The JSON output is not rounded. */
  digits?: number;
}

export interface Report {
  title: string;
  /** This text says how the values were measured and what the baseline of the ratios is. */
  method: string;
  columns: readonly Column[];
  /** Each row is keyed by column key. A value is null if there was nothing to measure. */
  rows: readonly Readonly<Record<string, string | number | null>>[];
}

/** Throws a RangeError if `values` is empty. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length / 2;
  const [low, high] = [sorted[Math.ceil(middle) - 1], sorted[Math.floor(middle)]];
  if (low === undefined || high === undefined) throw new RangeError("no values, no median");
  return (low + high) / 2;
}

/** Returns the nearest-rank quantile for `share` (0 to 1), or null if `values` is empty. */
export function quantile(values: readonly number[], share: number): number | null {
  return [...values].sort((a, b) => a - b)[Math.max(0, Math.ceil(share * values.length) - 1)] ?? null;
}

/** Formats the minimum and the maximum, as in "1.93–2.11". */
export function range(values: readonly number[], digits: number): string {
  return `${Math.min(...values).toFixed(digits)}–${Math.max(...values).toFixed(digits)}`;
}

/**
 * Runs one benchmark and prints its report. `defaults` declares its flags, each a whole number or a string. Ctrl-C and
 * SIGTERM abort the signal, so that the benchmark can stop what it started; the exit code is then 130. Invalid flags
 * give exit code 2.
 */
export async function runBench<F extends Record<string, number | string>>(
  defaults: F,
  measure: (flags: F, signal: AbortSignal) => Promise<Report> | Report,
): Promise<void> {
  const options = readArguments(defaults);
  if (options === null) return;
  const ending = new AbortController();
  for (const name of ["SIGINT", "SIGTERM", "SIGHUP"] as const) process.on(name, () => ending.abort());
  const machine = describeMachine();
  try {
    const report = await measure(options.flags, ending.signal);
    const text = options.json ? jsonOf(report, machine) : textOf(report, machine);
    process.stdout.write(text);
    if (options.write !== undefined) writeFileSync(options.write, text);
  } catch (error) {
    if (!ending.signal.aborted) console.error(error);
    process.exitCode = ending.signal.aborted ? 130 : 1;
  }
  process.exit(); // The process exits even if the benchmark has left a handle open.
}

function readArguments<F extends Record<string, number | string>>(defaults: F) {
  const own = Object.keys(defaults);
  try {
    const { values } = parseArgs({
      options: {
        json: { type: "boolean", default: false },
        write: { type: "string" },
        ...Object.fromEntries(own.map((name) => [name, { type: "string" } as const])),
      },
    });
    const given = values as Record<string, string | boolean | undefined>;
    const valueOf = (name: string, value = given[name] ?? defaults[name]) =>
      typeof defaults[name] === "string" ? value : wholeNumber(name, value);
    const flags = Object.fromEntries(own.map((name) => [name, valueOf(name)]));
    return { flags: flags as F, json: values.json, write: values.write };
  } catch (error) {
    const usage = own.map((name) => ` [--${name} ${String(defaults[name])}]`).join("");
    console.error(
      `${(error as Error).message}\nUsage: node ${basename(process.argv[1] ?? "")} [--json] [--write FILE]${usage}`,
    );
    process.exitCode = 2;
    return null;
  }
}

function wholeNumber(name: string, value: unknown): number {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 0) throw new RangeError(`--${name} ${String(value)}: a whole number`);
  return number;
}

/** Describes the CPU and the load average. Call it before measuring, so that the load is that of other processes. */
function describeMachine(): string {
  const load = (loadavg()[0] ?? 0).toFixed(1);
  return `${cpus()[0]?.model ?? "unknown processor"}, ${String(availableParallelism())} cores, Node ${process.version}, load ${load} before`;
}

function jsonOf({ title, method, rows }: Report, machine: string): string {
  return `${JSON.stringify({ schemaVersion: 1, title, machine, method, rows }, null, 2)}\n`;
}

function textOf({ title, method, columns, rows }: Report, machine: string): string {
  const cells = [
    columns.map(({ heading }) => heading),
    ...rows.map((row) => columns.map((column) => cellOf(row[column.key], column))),
  ];
  const widths = columns.map((_, at) => Math.max(...cells.map((line) => (line[at] ?? "").length)));
  // The first column is aligned left, and the others right.
  const lines = cells.map((line) =>
    line
      .map((cell, at) => (at === 0 ? cell.padEnd(widths[at] ?? 0) : cell.padStart(widths[at] ?? 0)))
      .join("  ")
      .trimEnd(),
  );
  lines.splice(1, 0, widths.map((width) => "-".repeat(width)).join("  "));
  return [title, machine, method, "", ...lines, ""].join("\n");
}

function cellOf(value: string | number | null | undefined, { digits = 0 }: Column): string {
  if (value === null || value === undefined) return "-";
  return typeof value === "number" ? value.toFixed(digits) : value;
}
