/**
 * Forces a garbage collection every ten minutes. In an idle process V8 waits until the heap is several times the size
 * of the live objects, which adds up to 40 MB to a sidecar over some hours.
 *
 * The prober's thread is left to V8. A forced collection would delay its replies, which peers measure as latency.
 */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

const GC_INTERVAL_MS = 600_000;
/** A forced collection stops the thread, so a larger heap is left to V8's incremental collector. */
const MAX_HEAP_BYTES = 64e6;

/** The timer does not keep the process alive. */
export function keepHeapSmall(): void {
  setInterval(() => {
    // process.memoryUsage() opens a file, and so would end a process that has no free file descriptor.
    if (getHeapStatistics().used_heap_size > MAX_HEAP_BYTES) return;
    // The flag is reset at once, because V8 rejects cached code that was compiled with other flags.
    setFlagsFromString("--expose-gc");
    runInNewContext("globalThis.gc?.()");
    setFlagsFromString("--no-expose-gc");
  }, GC_INTERVAL_MS).unref();
}
