// Switches on the sampling of test/harness/sampling.ts, and counts what it leaves out.
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** Returns a function to call after the tests, which returns the line for the summary. */
export function startSampling() {
  const directory = mkdtempSync(join(tmpdir(), "hypercore-sampling-"));
  const file = join(directory, "left-out");
  writeFileSync(file, "");
  process.env.HYPERCORE_TEST_CASES ??= "sample";
  process.env.HYPERCORE_TEST_LEFT_OUT_FILE = file;
  return () => {
    const leftOut = { cases: 0, inputs: 0 };
    for (const [, kind, count] of readFileSync(file, "utf8").matchAll(/(\w+) (\d+)/g)) leftOut[kind] += Number(count);
    rmSync(directory, { recursive: true });
    return (
      `Sampling left out ${leftOut.cases} simulated cases and ${leftOut.inputs} generated inputs. ` +
      "`npm run test:long -- simulations` runs them."
    );
  };
}
