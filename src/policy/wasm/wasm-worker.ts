/** The worker thread of wasm-host.ts. It compiles one module and then evaluates batches of candidates. */
import { parentPort, workerData } from "node:worker_threads";
import {
  AbiError,
  decodeVerdicts,
  encodeBatch,
  type WasmCandidate,
  type WasmVerdict,
  type WasmWorkerResponse,
  type WasmFault,
} from "./wasm-abi.js";
import type { WasmProfile } from "./wasm-module.js";
import { instantiateOpaPolicy } from "./wasm-opa.js";

const { module: bytes, profile } = workerData as { module: Uint8Array<ArrayBuffer>; profile: WasmProfile };
let compiledModule: WebAssembly.Module | undefined;

parentPort?.on("message", (candidates: readonly WasmCandidate[]) => parentPort?.postMessage(evaluateBatch(candidates)));
parentPort?.postMessage("started");

function evaluateBatch(candidates: readonly WasmCandidate[]): WasmWorkerResponse {
  let fault: WasmFault = "no-start";
  try {
    compiledModule ??= new WebAssembly.Module(bytes);
    const evaluate = profile === "opa" ? instantiateOpaPolicy(compiledModule) : instantiateIbrlPolicy(compiledModule);
    fault = "trap";
    return { ok: true, verdicts: evaluate(candidates) };
  } catch (error) {
    if (fault === "trap" && error instanceof AbiError) fault = "bad-answer";
    return { ok: false, fault, detail: describeError(error, candidates) };
  }
}

function describeError(error: unknown, candidates: readonly WasmCandidate[]): string {
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof AbiError && error.candidate !== undefined)
    return `${message} (node "${candidates[error.candidate]?.node}")`;
  // Allocators and failed assertions end with the same instruction.
  return message === "unreachable" ? "it ran out of memory or aborted (unreachable)" : message;
}

function instantiateIbrlPolicy(module: WebAssembly.Module): (candidates: readonly WasmCandidate[]) => WasmVerdict[] {
  const { memory, alloc, evaluate } = new WebAssembly.Instance(module).exports;
  if (!(memory instanceof WebAssembly.Memory)) throw new Error("exports no memory called `memory`");
  if (typeof alloc !== "function") throw new Error("exports no function `alloc(len: i32) -> i32`");
  if (typeof evaluate !== "function") throw new Error("exports no function `evaluate(ptr: i32, len: i32) -> i64`");
  return (candidates) => {
    const batch = encodeBatch(candidates);
    const pointer = (alloc as (length: number) => unknown)(batch.length);
    if (typeof pointer !== "number") throw new AbiError("alloc must return an i32");
    const at = pointer >>> 0;
    if (at + batch.length > memory.buffer.byteLength) {
      throw new AbiError(`alloc returned ${at} for ${batch.length} bytes, in a memory of ${memory.buffer.byteLength}`);
    }
    new Uint8Array(memory.buffer).set(batch, at);
    const result = (evaluate as (pointer: number, length: number) => unknown)(at, batch.length);
    if (typeof result !== "bigint")
      throw new AbiError("evaluate must return an i64: the pointer in its upper half, the length in its lower half");
    const packed = BigInt.asUintN(64, result);
    return decodeVerdicts(
      new Uint8Array(memory.buffer),
      Number(packed >> 32n),
      Number(packed & 0xffff_ffffn),
      candidates.length,
    );
  };
}
