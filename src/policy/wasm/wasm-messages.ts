/** Defines what wasm-worker.ts sends back to wasm-host.ts for each batch of candidates. */
import type { WasmVerdict } from "./wasm-abi.js";

export type WasmFault =
  | "refused" // The module is not allowed, and was never compiled.
  | "no-start" // The module did not compile, lacks an export, or trapped in its start function.
  | "deadline"
  | "trap" // The module crashed: unreachable, out of memory or stack overflow.
  | "bad-answer"; // The module returned an invalid pointer, count or verdict, or called opa_abort.

export type WasmWorkerResponse =
  | { ok: true; verdicts: WasmVerdict[] }
  | { ok: false; fault: WasmFault; detail: string };
