import { getEventListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { waitFor } from "../../../../src/dev/agents/readiness.js";

describe("waitFor", () => {
  test("lets 40 waiters share one abort signal without adding listeners to it", async () => {
    const ending = new AbortController();
    let attempts = 0;
    const waiting = Array.from({ length: 40 }, () =>
      waitFor("never", () => void (attempts += 1), { timeoutMs: 60_000, everyMs: 5, signal: ending.signal }),
    );
    const ended = Promise.allSettled(waiting);
    while (attempts < 80) await sleep(5);
    expect(getEventListeners(ending.signal, "abort")).toHaveLength(0);
    ending.abort(new Error("enough"));
    expect(await ended).toEqual(
      waiting.map(() => ({ status: "rejected", reason: expect.objectContaining({ message: "enough" }) as Error })),
    );
  });
});
