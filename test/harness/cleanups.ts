/** Closes what a test has opened, whether the test passes or fails. */

/** Returns a list for cleanup functions. After each test, they are run in reverse order and removed. */
export function cleanupsAfterEach(): (() => unknown)[] {
  const cleanups: (() => unknown)[] = [];
  afterEach(async () => {
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
  });
  return cleanups;
}
