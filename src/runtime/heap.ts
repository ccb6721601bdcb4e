/**
 * Collects a thread's garbage every ten minutes. At rest V8 itself does so only when the heap has grown to several times
 * what is in use: in a sidecar by 40 MB, over some hours.
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

const EVERY_MS = 600_000;
/** The thread stands still meanwhile. A larger heap is left to V8, which collects in steps. */
const MOST_BYTES = 64e6;

/** Until the thread ends, which this does not delay. */
export function keepHeapSmall(): void {
  setInterval(() => {
    if (process.memoryUsage().heapUsed > MOST_BYTES) return;
    // Only for a moment: V8 refuses code that was compiled with other flags, and kept on disk.
    setFlagsFromString("--expose-gc");
    runInNewContext("globalThis.gc?.()");
    setFlagsFromString("--no-expose-gc");
  }, EVERY_MS).unref();
}
