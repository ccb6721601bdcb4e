/** Counts how many tests in a row had the same outcome. */
export class Run {
  failed = 0;
  passed = 0;
  /** The time of the first test with that outcome. */
  sinceMs = 0;

  /** The time of the first test that passed after the last failure, or undefined if the last test has failed. */
  get passingSinceMs(): number | undefined {
    return this.passed > 0 ? this.sinceMs : undefined;
  }

  add(hasFailed: boolean, atMs: number): void {
    if ((hasFailed ? this.failed : this.passed) === 0) this.sinceMs = atMs;
    [this.failed, this.passed] = hasFailed ? [this.failed + 1, 0] : [0, this.passed + 1];
  }
}
