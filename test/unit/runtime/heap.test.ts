/** The periodic garbage collection of a process that runs for a long time. */
import { execFileSync } from "node:child_process";

/** Runs the timer once in a child process, because the collection changes V8 flags. */
function afterTenMinutes(): unknown {
  const program = `
    import { cachedDataVersionTag } from "node:v8";
    import { keepHeapSmall } from ${JSON.stringify(new URL("../../../src/runtime/heap.js", import.meta.url))};
    let tick;
    globalThis.setInterval = (run) => ((tick = run), { unref() {} });
    keepHeapSmall();
    const [garbage, tag] = [new WeakRef({}), cachedDataVersionTag()];
    await new Promise(setImmediate);
    tick();
    console.log(JSON.stringify({ isCollected: !garbage.deref(), hasSameFlags: tag === cachedDataVersionTag() }));`;
  return JSON.parse(execFileSync(process.execPath, ["--input-type=module", "-e", program], { encoding: "utf8" }));
}

test("keepHeapSmall: collects garbage, and leaves the V8 flags as they were", () => {
  expect(afterTenMinutes()).toEqual({ isCollected: true, hasSameFlags: true });
});
