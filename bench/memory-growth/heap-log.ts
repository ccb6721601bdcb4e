/** A preloaded module that appends each thread's heap spaces to $MEMORY_LOG.THREAD, every ten seconds. */
import { appendFileSync } from "node:fs";
import { getHeapSpaceStatistics } from "node:v8";
import { isMainThread } from "node:worker_threads";

const file = `${process.env["MEMORY_LOG"]}.${isMainThread ? "main" : "prober"}`;
setInterval(() => appendFileSync(file, `${JSON.stringify(getHeapSpaceStatistics())}\n`), 10_000).unref();
