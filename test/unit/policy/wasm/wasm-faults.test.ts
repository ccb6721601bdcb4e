/**
 * Tests policy modules that loop, grow their memory, trap, lack an export, return a bad pointer or import something.
 * Each must be refused or stopped in time, without blocking the main thread. No decision is made, so nothing is placed,
 * and the next call must work.
 */
import { type ELDHistogram, monitorEventLoopDelay } from "node:perf_hooks";
import { WasmEvaluator } from "../../../../src/policy/wasm/wasm-evaluator.js";
import { openPolicy } from "../../../../src/policy/open-policy.js";
import { candidate, decideOver, evaluator } from "../../../harness/candidates.js";
import {
  LOOP_FOREVER,
  type ModuleParts,
  singleCandidateModule,
  OP,
  packed,
  wasmModule,
} from "../../../harness/wasm-bytes.js";

const MAX_LAG_MS = 100;
const MAX_TRIES = 10;
const ONE_CANDIDATE = [candidate(1)];
const TWO_CANDIDATES = [candidate(1), candidate(2)];
const growth = [OP.loop, 0x40, OP.i32, 1, OP.memoryGrow, 0, OP.drop, OP.br, 0, OP.end, OP.unreachable];
const recursion = [0x20, 0, 0x20, 1, OP.call, 1, 0x0f]; // The body is `return evaluate(ptr, len)`.

const evaluators: WasmEvaluator[] = [];
let lag: ELDHistogram;
beforeEach(() => {
  lag = monitorEventLoopDelay({ resolution: 5 });
});
afterEach(async () => {
  lag.disable();
  await Promise.all(evaluators.splice(0).map((policy) => policy.close()));
});
function policyOf(parts: ModuleParts, deadlineMs: number) {
  let killed = 0;
  const options = { deadlineMs, observer: { evaluated: () => {}, killed: () => (killed += 1) } };
  const policy = new WasmEvaluator(wasmModule(parts), "faulty", options);
  evaluators.push(policy);
  return { policy, options, kills: () => killed };
}

/**
 * Returns the longest event loop delay during `work`, in the best of several tries. A busy machine can stall in one
 * try, but a module that blocks the thread does so in all.
 */
async function minLagMs(work: () => Promise<unknown>): Promise<number> {
  let least = Infinity;
  for (let i = 0; i < MAX_TRIES && least >= MAX_LAG_MS; i++) {
    lag.reset();
    lag.enable();
    await work();
    lag.disable();
    least = Math.min(least, lag.max / 1e6);
  }
  return least;
}

describe.each<[string, number[], string, number]>([
  ["loops", LOOP_FOREVER, "deadline", 300],
  ["grows its memory for ever", growth, "deadline", 300],
  ["traps", [OP.unreachable], "trap", 60_000],
  ["calls itself without end", recursion, "trap", 60_000],
  ["returns a pointer outside of its memory", [...packed(0xffff_fff0, 64), 0x0f], "bad-answer", 60_000],
])("WasmEvaluator with a module that %s for two candidates", (_, body, fault, deadlineMs) => {
  test(`fails with the fault ${fault} without blocking the main thread, and the next call works`, async () => {
    const { policy, options, kills } = policyOf(singleCandidateModule(body), deadlineMs);
    const decided = () => decideOver(TWO_CANDIDATES, { spawn: policy });
    expect(
      await minLagMs(() => expect(decided()).rejects.toMatchObject({ name: "WasmPolicyError", fault })),
    ).toBeLessThan(MAX_LAG_MS);
    expect(kills() > 0).toBe(fault === "deadline");
    // It also fails as the cluster policy.
    await expect(decideOver(TWO_CANDIDATES, { cluster: policy, spawn: evaluator() })).rejects.toMatchObject({ fault });
    // The next call starts a new worker, which can take longer than the short deadline on a busy machine.
    options.deadlineMs = 60_000;
    const next = await decideOver(ONE_CANDIDATE, { spawn: policy });
    expect(next.best(1)).toMatchObject([{ candidate: { node: "node-1" }, scorePpm: 500_000 }]);
    expect(next.reasonsFor("node-1")?.[0]?.reasons.said).toEqual(["fine"]);
  }, 60_000);
});

describe("WasmEvaluator with a module that cannot start", () => {
  test.each<[string, ModuleParts]>([
    ["lacks `evaluate`", { evaluate: null }],
    ["lacks `alloc`", { alloc: null }],
    ["keeps its memory to itself", { exportMemory: false }],
    ["loops when it starts", { start: LOOP_FOREVER }],
  ])(
    "fails on every call if the module %s",
    async (_, parts) => {
      const { policy } = policyOf(parts, parts.start === undefined ? 60_000 : 300);
      for (const _again of [1, 2]) {
        expect(
          await minLagMs(() =>
            expect(decideOver(TWO_CANDIDATES, { spawn: policy })).rejects.toMatchObject({
              fault: parts.start === undefined ? "no-start" : "deadline",
            }),
          ),
        ).toBeLessThan(MAX_LAG_MS);
      }
    },
    60_000,
  );
});

describe("openPolicy", () => {
  test.each<[string, ModuleParts]>([
    ["a function", { imports: [{ module: "env", name: "abort" }] }],
    ["the system's clock", { imports: [{ module: "wasi_snapshot_preview1", name: "clock_time_get" }] }],
    ["a memory", { memory: null, imports: [{ module: "js", name: "mem", kind: "memory" }] }],
  ])("refuses a module that imports %s, without running it", (_, parts) => {
    expect(openPolicy(wasmModule(parts), "importer")).toEqual({
      ok: false,
      problems: [{ path: "", message: expect.stringMatching(/imports \w+\.\w+\. A policy must not import anything/) }],
    });
  });
});
