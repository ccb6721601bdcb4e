/** Measures what is still in use in this thread's heap after a forced garbage collection. */
import { createHook } from "node:async_hooks";
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc") as () => void;

export function retainedHeapBytes(): number {
  collect();
  return process.memoryUsage().heapUsed;
}

/** Returns how many of the promises that were created during `work` are still in memory after it. */
export async function retainedPromises(work: () => Promise<void>): Promise<number> {
  const created: WeakRef<object>[] = [];
  const hook = createHook({
    init(_id, type, _trigger, resource) {
      if (type === "PROMISE") created.push(new WeakRef(resource));
    },
  }).enable();
  await work().finally(() => hook.disable());
  // A WeakRef keeps its target until the current task ends.
  await setImmediate();
  collect();
  return created.filter((promise) => promise.deref() !== undefined).length;
}
