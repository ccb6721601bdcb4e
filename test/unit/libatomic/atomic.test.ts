/** Calls the committed library for this machine's architecture. */
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { defineUnless, notLinux } from "../../harness/needs.js";

const ffi = process.getBuiltinModule("node:ffi") as typeof import("node:ffi") | undefined;
const SEQUENTIALLY_CONSISTENT = 5;
const MEMORY_BYTES = 32;

defineUnless(notLinux ?? (ffi ? null : "needs node:ffi"), "__atomic_compare_exchange", () => {
  const { __atomic_compare_exchange: compareExchange } = ffi!.dlopen(
    join(projectRoot(), "libatomic", process.arch, "libatomic.so.1"),
    { __atomic_compare_exchange: { arguments: ["u64", "buffer", "buffer", "buffer", "i32", "i32"], return: "bool" } },
  ).functions;

  /** The value is inside a larger memory of ones, which shows a write outside it. */
  function exchange(offset: number, expected: Buffer) {
    const memory = Buffer.alloc(MEMORY_BYTES, 1);
    const desired = Buffer.alloc(expected.length, 2);
    const orders = [SEQUENTIALLY_CONSISTENT, SEQUENTIALLY_CONSISTENT] as const;
    const result = compareExchange(BigInt(expected.length), memory.subarray(offset), expected, desired, ...orders);
    return { isExchanged: Boolean(result), memory, expected };
  }

  const cases = [1, 2, 3, 4, 8, 16].flatMap((size) => [8, 9].map((offset) => ({ size, offset })));
  describe.each(cases)("__atomic_compare_exchange, for $size bytes at offset $offset", ({ size, offset }) => {
    test("stores the desired value in place of the expected one", () => {
      expect(exchange(offset, Buffer.alloc(size, 1))).toEqual({
        isExchanged: true,
        memory: Buffer.alloc(MEMORY_BYTES, 1).fill(2, offset, offset + size),
        expected: Buffer.alloc(size, 1),
      });
    });

    test("keeps and reports a value whose last byte differs", () => {
      expect(exchange(offset, Buffer.alloc(size, 1).fill(3, size - 1))).toEqual({
        isExchanged: false,
        memory: Buffer.alloc(MEMORY_BYTES, 1),
        expected: Buffer.alloc(size, 1),
      });
    });
  });
});
