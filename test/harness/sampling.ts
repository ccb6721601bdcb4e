/**
 * Shortens the longest tables of simulations and the longest property tests in a plain `npm test`. Named test files,
 * `npm run test:all` and the long suite `simulations` run all cases. Never sample a case that has once found a bug.
 */
import { appendFileSync } from "node:fs";

const isSample = process.env["HYPERCORE_TEST_CASES"] === "sample";
/** scripts/test.mjs adds up the lines of this file for its summary. */
const leftOutFile = process.env["HYPERCORE_TEST_LEFT_OUT_FILE"];

/** Returns all cases, or the first and then every `step`th. */
export function sampled<T>(cases: readonly T[], step: number): T[] {
  const kept = cases.filter((_, index) => !isSample || index % step === 0);
  reportLeftOut("cases", cases.length - kept.length);
  return kept;
}

/** Returns the full number of runs or items, or a tenth of it. */
export function sampledCount(count: number): number {
  const kept = isSample ? Math.ceil(count / 10) : count;
  reportLeftOut("inputs", count - kept);
  return kept;
}

function reportLeftOut(kind: "cases" | "inputs", count: number): void {
  if (leftOutFile !== undefined) appendFileSync(leftOutFile, `${kind} ${count}\n`);
}
