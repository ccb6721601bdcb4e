/**
 * Runs a module that `opa build -t wasm -e ibrl/verdicts` made, using Open Policy Agent's WebAssembly ABI 1.2 (see
 * "Integrating with OPA via WebAssembly" in its docs). The input is the JSON `{version: 1, candidates:
 * [WasmCandidate]}`. The entrypoint returns an array of `{pass, score_ppm, reason}`, one for each candidate, in the
 * same order. A module that needs builtins from the host is refused.
 */
import {
  ABI_VERSION,
  AbiError,
  MAX_SCORE_PPM,
  NUMERIC_FIELDS,
  readEachVerdict,
  type WasmCandidate,
  type WasmVerdict,
} from "./wasm-abi.js";
import { WASM_LIMITS } from "./wasm-module.js";

/** The module must export these functions. Their arguments and results are numbers or pointers. */
const REQUIRED_EXPORTS = [
  "opa_malloc",
  "opa_json_parse",
  "opa_json_dump",
  "opa_heap_ptr_get",
  "opa_eval",
  "builtins",
  "entrypoints",
] as const;
type OpaExports = Readonly<Record<(typeof REQUIRED_EXPORTS)[number], (...numbers: number[]) => number>>;
/** The limit on the search for the NUL that ends a string in the module's memory. */
const MAX_TEXT_BYTES = 8 * 1024 * 1024;
const INITIAL_MEMORY_PAGES = 32;
const ENTRYPOINT = "ibrl/verdicts";
const MAX_REASON_LENGTH = 256;

export function instantiateOpaPolicy(
  module: WebAssembly.Module,
): (candidates: readonly WasmCandidate[]) => WasmVerdict[] {
  const memory = new WebAssembly.Memory({ initial: INITIAL_MEMORY_PAGES, maximum: WASM_LIMITS.memoryPages });
  const text = (at: number): string => readCString(memory, at);
  const env = {
    memory,
    opa_abort: (at: number) => fail(`opa_abort: ${text(at)}`),
    opa_println: () => 0,
    ...Object.fromEntries(
      [0, 1, 2, 3, 4].map((arity) => [`opa_builtin${arity}`, () => fail("calls a builtin of the host")]),
    ),
  };
  const found = new WebAssembly.Instance(module, { env }).exports;
  for (const name of REQUIRED_EXPORTS)
    if (typeof found[name] !== "function")
      throw new Error(`exports no function \`${name}\`, so it was not made by opa build`);
  const opa = found as unknown as OpaExports;

  const builtins = Object.keys(JSON.parse(text(opa.opa_json_dump(opa.builtins()))) as object);
  if (builtins.length > 0) throw new Error(`needs builtins that the host does not have: ${builtins.join(", ")}`);
  const entrypoint = (JSON.parse(text(opa.opa_json_dump(opa.entrypoints()))) as Record<string, number>)[ENTRYPOINT];
  if (entrypoint === undefined) throw new Error(`has no entrypoint ${ENTRYPOINT} (opa build -e ${ENTRYPOINT})`);

  const put = (json: string): { at: number; length: number } => {
    const bytes = Buffer.from(json);
    const at = opa.opa_malloc(bytes.length);
    new Uint8Array(memory.buffer).set(bytes, at);
    return { at, length: bytes.length };
  };
  const run = (candidates: readonly WasmCandidate[]): unknown => {
    const none = put("{}");
    const data = opa.opa_json_parse(none.at, none.length);
    const input = put(JSON.stringify({ version: ABI_VERSION, candidates }));
    // The arguments are: reserved, entrypoint, data, input address, input length, heap pointer, and format (0 is JSON).
    const answer = text(opa.opa_eval(0, entrypoint, data, input.at, input.length, opa.opa_heap_ptr_get(), 0));
    return (JSON.parse(answer) as { result: unknown }[])[0]?.result;
  };
  return (candidates) => {
    const verdicts = run(candidates);
    if (Array.isArray(verdicts) && verdicts.length === candidates.length) return parseVerdicts(verdicts);
    const wrong = Array.isArray(verdicts)
      ? `returned ${verdicts.length} verdicts for ${candidates.length} candidates`
      : "is undefined or not an array for this input";
    throw new AbiError(`${ENTRYPOINT} ${wrong}${missingVerdictText(candidates, run)}`);
  };
}

/** Rego silently drops a verdict that uses an absent field, so this tries one node for each set of absent fields. */
function missingVerdictText(candidates: readonly WasmCandidate[], run: (batch: WasmCandidate[]) => unknown): string {
  const absentOf = (one: WasmCandidate) => NUMERIC_FIELDS.filter((field) => one[field] === undefined).join(", ");
  for (const [absent, one] of new Map(candidates.map((each) => [absentOf(each), each]))) {
    const verdicts = run([one]);
    if (absent !== "" && (!Array.isArray(verdicts) || verdicts.length === 0))
      return `. It has none for the node "${one.node}", which lacks ${absent}`;
  }
  return "";
}

function parseVerdicts(verdicts: readonly unknown[]): WasmVerdict[] {
  return readEachVerdict(verdicts.length, (index) => {
    const { pass, score_ppm: scorePpm, reason } = (verdicts[index] ?? {}) as Record<string, unknown>;
    if (typeof pass !== "boolean") throw new AbiError("a verdict's `pass` must be true or false");
    if (!Number.isInteger(scorePpm) || (scorePpm as number) < 0 || (scorePpm as number) > MAX_SCORE_PPM)
      throw new AbiError(`a verdict's \`score_ppm\` must be an integer from 0 to ${MAX_SCORE_PPM}`);
    if (typeof reason !== "string") throw new AbiError("a verdict's `reason` must be a string");
    return { pass, scorePpm: scorePpm as number, reason: reason.slice(0, MAX_REASON_LENGTH) };
  });
}

function readCString(memory: WebAssembly.Memory, at: number): string {
  const bytes = new Uint8Array(memory.buffer, at >>> 0);
  const length = bytes.subarray(0, MAX_TEXT_BYTES).indexOf(0);
  if (length < 0) throw new AbiError("the module returned an unterminated string");
  return Buffer.from(bytes.subarray(0, length)).toString("utf8");
}

function fail(what: string): never {
  throw new AbiError(what);
}
