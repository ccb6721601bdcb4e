/**
 * Creates an Evaluator from a policy's bytes. They are a WebAssembly module if they start with its magic number, and
 * otherwise JSON.
 */
import { readEarlierPolicy } from "./first-format.js";
import { JsonEvaluator } from "./evaluate/json-evaluator.js";
import { readPolicy, type PolicyFile } from "./file/policy-file.js";
import type { PolicyProblem } from "./file/read-fields.js";
import { WasmEvaluator } from "./wasm/wasm-evaluator.js";
import { type WasmHostOptions, WasmPolicyError } from "./wasm/wasm-host.js";

const WASM_MAGIC = Buffer.from("\0asm");

export type OpenedPolicy =
  | ({ ok: true; evaluator: JsonEvaluator | WasmEvaluator } & Pick<PolicyFile, "warnings" | "ineffectiveRules">)
  | { ok: false; problems: readonly PolicyProblem[] };

/**
 * Parses a policy without running it, and never throws. `name` is used for a module, which has no name of its own. If
 * `isInUse` is true, an invalid file is parsed again as release 0.1 does.
 */
export function openPolicy(bytes: Uint8Array, name: string, wasm: WasmHostOptions = {}, isInUse = false): OpenedPolicy {
  if (Buffer.compare(bytes.subarray(0, WASM_MAGIC.length), WASM_MAGIC) !== 0) {
    const current = readPolicy(bytes);
    const read = current.ok || !isInUse ? current : readEarlierPolicy(bytes);
    if (!read.ok) return read;
    const { warnings, ineffectiveRules } = read.file;
    return { ok: true, evaluator: new JsonEvaluator(read.file), warnings, ineffectiveRules };
  }
  try {
    return { ok: true, evaluator: new WasmEvaluator(bytes, name, wasm), warnings: [], ineffectiveRules: [] };
  } catch (error) {
    if (!(error instanceof WasmPolicyError)) throw error;
    return {
      ok: false,
      problems: [{ path: "", message: `is a WebAssembly module that cannot be a policy: ${error.detail}` }],
    };
  }
}
