/** Measures how many bytes of this thread's heap are still in use after a forced garbage collection. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc") as () => void;

export function retainedHeapBytes(): number {
  collect();
  return process.memoryUsage().heapUsed;
}
