import { checkModule } from "../../../../src/policy/wasm/wasm-check.js";
import { WasmEvaluator } from "../../../../src/policy/wasm/wasm-evaluator.js";
import { candidate, decideOver } from "../../../harness/candidates.js";
import { LOOP_FOREVER, OP, s64, singleCandidateModule, u32, wasmModule, packed } from "../../../harness/wasm-bytes.js";

const I64 = { load: 0x29, store: 0x37, sub: 0x7d, divU: 0x80, and: 0x83 };
const I32 = { load: 0x28, store: 0x36, add: 0x6a, mul: 0x6c, ltU: 0x49 };
const [GET, TEE, SET, BR_IF] = [0x20, 0x22, 0x21, 0x0d];
const RESULT_AT = 32_768;
const i32 = (value: number) => [OP.i32, ...s64(BigInt(value))];
const i64 = (value: number) => [OP.i64, ...s64(BigInt(value))];
/** Loads a field of the current record. Local 0 is the batch, and local 1 the record's index. */
const field = (offset: number) => [GET, 0, GET, 1, ...i32(112), I32.mul, I32.add, I64.load, 0, 16 + offset];

/** Returns a module that passes every node with the score that these instructions compute. */
function scoring(score: number[]): Uint8Array {
  const count = [GET, 0, I32.load, 0, 4];
  const verdict = [GET, 1, ...i32(24), I32.mul];
  const store = (op: number, offset: number) => [op, 0, ...u32(RESULT_AT + offset)];
  const header = [i32(0), i32(1), store(I32.store, 0), i32(0), count, store(I32.store, 4)];
  const body = [verdict, i32(1), store(I32.store, 8), verdict, score, store(I64.store, 24)];
  const next = [GET, 1, i32(1), I32.add, TEE, 1, count, I32.ltU, BR_IF, 0];
  return wasmModule({
    evaluate: [header, i32(0), SET, 1, OP.loop, 0x40, body, next, OP.end, packed(RESULT_AT, 4_096)].flat(2),
  });
}

describe("checkModule", () => {
  test.each([
    ["divides by the loss", scoring([...i64(1e6), ...field(16), I64.divU]), /by zero.*"near", whose lossPpm is 0$/],
    ["divides by the reputation", scoring([...i64(1e6), ...field(40), I64.divU]), /"far", whose reputationPpm is 0$/],
    ["returns an unknown value", scoring(field(56)), /score is -1 .*"unknown", whose workloads is unknown$/],
    [
      "does not clamp",
      scoring([...i64(9e5), ...field(0), I64.sub]),
      /score is -\d+.*"far", whose latencyUs is 1200007$/,
    ],
    ["aborts", scoring([OP.unreachable]), /out of memory or aborted.*"typical"/],
    ["loops without nodes", wasmModule(singleCandidateModule(LOOP_FOREVER)), /deadline.*empty list/],
  ])(
    "names the input of a module that %s",
    async (_, module, problem) => {
      expect(await checkModule(module)).toEqual({ problem: expect.stringMatching(problem) });
    },
    30_000,
  );

  test.each([
    [127, { warning: expect.stringContaining("no sample node above 127") }],
    [524_287, {}],
    [0, {}],
  ])(
    "warns of scores up to %d only if they differ and still tie",
    async (mask, result) => {
      expect(await checkModule(scoring([...field(0), ...i64(mask), I64.and]))).toEqual(result);
    },
    30_000,
  );
});

test.each([
  [32, [10_000, 10_000]],
  [72, [7, 7]],
  [80, [0, 1]],
])(
  "WasmEvaluator: at offset %d, a priced and an unpriced node have %j",
  async (offset, values) => {
    const spawn = new WasmEvaluator(scoring(field(offset)), "test");
    const { ranking } = await decideOver([candidate(1), candidate(2, { isDefaultPrice: true })], { spawn });
    await spawn.close();
    expect([ranking.scorePpm(0), ranking.scorePpm(1)]).toEqual(values);
  },
  30_000,
);
