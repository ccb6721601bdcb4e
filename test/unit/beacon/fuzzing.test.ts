/** Runs a short version of bench/fuzz.ts against the decoders and `verifyRecord`. */
import { fuzzDecoders, fuzzVerify } from "../../harness/fuzzing.js";
import { retainedHeapBytes } from "../../harness/heap.js";

describe("record decoders and verifyRecord", () => {
  test.each([
    ["decoders", fuzzDecoders, 20_000],
    ["verifyRecord()", fuzzVerify, 2_000],
  ])("fuzzing %s causes no unexpected error, accepts no forged record and leaks no memory", (_, fuzz, count) => {
    fuzz(count / 10, 1); // The warm-up run compiles the code and fills the caches.
    const before = retainedHeapBytes();
    const { outcomes, findings } = fuzz(count, 2);
    expect(findings).toEqual([]);
    // Several different outcomes show that the mutations get past the first check.
    expect(Object.keys(outcomes).length).toBeGreaterThan(2);
    expect(retainedHeapBytes() - before).toBeLessThan(2_000_000);
  });
});
