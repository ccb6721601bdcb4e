/** Waiting for what starts: any number may share one signal. */
import { getEventListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { waitFor } from "../../../../src/dev/agents/readiness.js";

test("one signal ends all who wait, and none of them puts a listener on it, of which Node warns from the eleventh on", async () => {
  const ending = new AbortController();
  let looks = 0;
  const waiting = Array.from({ length: 40 }, () =>
    waitFor("never", () => void (looks += 1), { timeoutMs: 60_000, everyMs: 5, signal: ending.signal }),
  );
  const ended = Promise.allSettled(waiting);
  while (looks < 80) await sleep(5);
  expect(getEventListeners(ending.signal, "abort")).toHaveLength(0);
  ending.abort(new Error("enough"));
  expect(await ended).toEqual(
    waiting.map(() => ({ status: "rejected", reason: expect.objectContaining({ message: "enough" }) as Error })),
  );
});
