/**
 * Defines tests that share one lab and build on each other. After a failed step, the lab is in an unknown state, so the
 * later steps fail at once instead of waiting for their timeouts.
 */
import { testUnless } from "./needs.js";

type Define = (title: string, body: () => unknown) => void;

interface Scenario {
  /** A test that needs the earlier steps, and that the later ones need. */
  step: Define;
  /** A test that needs the earlier steps, but whose failure stops nothing. */
  independentCase: Define;
  /** A test that runs even after a failed step, such as a check that no request was lost. */
  safetyCheck: Define;
}

/** Call it once for each lab. `whyNot` is a skip reason as for `testUnless`, and `timeoutMs` applies to each test. */
export function scenario(whyNot: string | null, timeoutMs: number): Scenario {
  // Jest's timeout throws nothing inside a test, so a step has failed if it is unfinished when the next test begins.
  let unfinished: string | undefined;
  let failed: string | undefined;

  const safetyCheck: Define = (title, body) => {
    const run = async () => {
      failed ??= unfinished;
      await body();
    };
    testUnless(whyNot)(title, run, timeoutMs);
  };
  const independentCase: Define = (title, body) =>
    safetyCheck(title, () => {
      if (failed !== undefined) throw new Error(`Not run, because this step failed: ${failed}`);
      return body();
    });
  const step: Define = (title, body) =>
    independentCase(title, async () => {
      unfinished = title;
      await body();
      unfinished = undefined;
    });
  return { step, independentCase, safetyCheck };
}
