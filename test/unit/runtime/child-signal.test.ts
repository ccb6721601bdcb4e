/**
 * A signal below a long-lived one leaves nothing there: a loop that makes one a second ran for weeks into memory's end.
 */
import { getEventListeners } from "node:events";
import { childController } from "../../../src/runtime/child-signal.js";

const listeners = (signal: AbortSignal) => getEventListeners(signal, "abort").length;

test("aborts with its parent, for its reason, and at once below one that is over", () => {
  const parent = new AbortController();
  const child = childController(parent.signal);
  const reason = new Error("stop");
  parent.abort(reason);
  expect(child.signal.reason).toBe(reason);
  expect(childController(parent.signal).signal.reason).toBe(reason);
  expect(listeners(parent.signal)).toBe(0);
});

test("aborts after its time, without a parent too", async () => {
  const child = childController(undefined, 1);
  await new Promise((resolve) => child.signal.addEventListener("abort", resolve));
  expect(child.signal.reason).toMatchObject({ name: "TimeoutError" });
});

test("once done it has left its parent, which goes on", () => {
  const parent = new AbortController();
  for (let i = 0; i < 1_000; i += 1) childController(parent.signal, 60_000).abort();
  expect(listeners(parent.signal)).toBe(0);
  expect(parent.signal.aborted).toBe(false);
});
