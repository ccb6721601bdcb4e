/** Lists that are read once and then followed (src/runtime/watched-list.ts). */
import { setImmediate as nextTurn } from "node:timers/promises";
import { WatchedList } from "../../../src/runtime/watched-list.js";

test("after two first reads at once, one query follows the list, and none after it is forgotten", async () => {
  let waiting = 0;
  const list = new WatchedList(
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
