import { setImmediate as nextTurn } from "node:timers/promises";
import { BlockingQueryCache } from "../../../src/runtime/blocking-query-cache.js";

describe("BlockingQueryCache", () => {
  test("runs one blocking query after two concurrent first reads, and none after forget()", async () => {
    let waiting = 0;
    const list = new BlockingQueryCache(
      async ({ signal, index }) => {
        if (index === undefined) return { value: "all", index: "7" };
        waiting += 1;
        await new Promise((resolve) => signal.addEventListener("abort", resolve, { once: true }));
        waiting -= 1;
        throw new Error("aborted");
      },
      { sleep: () => nextTurn() },
      () => {},
    );
    const { signal } = new AbortController();
    expect(await Promise.all([list.read(signal), list.read(signal)])).toEqual(["all", "all"]);
    for (let turn = 0; turn < 5; turn += 1) await nextTurn();
    expect(waiting).toBe(1);
    list.forget();
    for (let turn = 0; turn < 5; turn += 1) await nextTurn();
    expect(waiting).toBe(0);
  });
});
