/** A child must leave no listener on its long-lived parent, or a loop that creates one per second would leak memory. */
import { getEventListeners } from "node:events";
import { childController } from "../../../src/runtime/child-signal.js";

const listeners = (signal: AbortSignal) => getEventListeners(signal, "abort").length;

describe("childController", () => {
  test("aborts with the parent's reason, and at once if the parent is already aborted", () => {
    const parent = new AbortController();
    const child = childController(parent.signal);
    const reason = new Error("stop");
    parent.abort(reason);
    expect(child.signal.reason).toBe(reason);
    expect(childController(parent.signal).signal.reason).toBe(reason);
    expect(listeners(parent.signal)).toBe(0);
  });

  test("aborts with a TimeoutError after its timeout, even without a parent", async () => {
    const child = childController(undefined, 1);
    await new Promise((resolve) => child.signal.addEventListener("abort", resolve));
    expect(child.signal.reason).toMatchObject({ name: "TimeoutError" });
  });

  test("removes its listener from the parent when aborted, and does not abort the parent", () => {
    const parent = new AbortController();
    for (let i = 0; i < 1_000; i += 1) childController(parent.signal, 60_000).abort();
    expect(listeners(parent.signal)).toBe(0);
    expect(parent.signal.aborted).toBe(false);
  });
});
