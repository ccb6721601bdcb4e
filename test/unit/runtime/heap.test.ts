/** What a thread that runs for long does about its garbage. */
import { execFileSync } from "node:child_process";

/** A process of its own, whose ten minutes pass at once. */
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

test("garbage is collected, and V8 still takes the code that it compiled before", () => {
  expect(afterTenMinutes()).toEqual({ isCollected: true, hasSameFlags: true });
});
