/**
 * Shortens the longest tables of simulations and the longest property tests in a plain `npm test`. Named test files,
 * `npm run test:all` and the long suite `simulations` run all cases.
 */
const isSample = process.env["HYPERCORE_TEST_CASES"] === "sample";

/** Returns all cases, or the first and then every `step`th. */
export function sampled<T>(cases: readonly T[], step: number): T[] {
  return cases.filter((_, index) => !isSample || index % step === 0);
}

/** Returns the full number of runs or items, or a tenth of it. */
export function sampledCount(count: number): number {
  return isSample ? Math.ceil(count / 10) : count;
}
