/** Makes an Evaluator of a policy's bytes. If they begin as WebAssembly does, it is a module, otherwise a JSON file. */
import { JsonEvaluator } from "./evaluate/json-evaluator.js";
import { readEarlierPolicy, readPolicy } from "./file/policy-file.js";
import type { Problem } from "./file/read-fields.js";
import { WasmEvaluator } from "./wasm/wasm-evaluator.js";
import { type WasmHostOptions, WasmPolicyError } from "./wasm/wasm-host.js";

const WASM_MAGIC = Buffer.from("\0asm");

export type OpenedPolicy =
  | {
      ok: true;
      evaluator: JsonEvaluator | WasmEvaluator;
      warnings: readonly Problem[];
      ineffectiveRules: readonly Problem[];
    }
  | { ok: false; problems: readonly Problem[] };

/**
 * Never throws, and runs nothing. `name` is for a module, which has no name of its own. `isInUse`: what earlier releases
 * accepted is read as they did, if it is not valid now.
 */
export function openPolicy(bytes: Uint8Array, name: string, wasm: WasmHostOptions = {}, isInUse = false): OpenedPolicy {
  if (Buffer.compare(bytes.subarray(0, WASM_MAGIC.length), WASM_MAGIC) !== 0) {
    const now = readPolicy(bytes);
    const read = now.ok || !isInUse ? now : readEarlierPolicy(bytes);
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

/** The policy if neither the cluster nor the request has one: any trusted node, ranked by equal weights. */
export const NO_POLICY = openPolicy(
  Buffer.from(JSON.stringify({ version: 2, name: "default", mode: "permissive" })),
  "default",
);
