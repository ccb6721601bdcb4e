/** Records metrics about the evaluation of WebAssembly policies. */
import type { WasmHostObserver } from "../../../policy/wasm/wasm-host.js";
import type { PlacementMetrics } from "../metrics.js";

export function wasmObserver(metrics: PlacementMetrics): WasmHostObserver {
  return {
    evaluated: (elapsedMs, fault) => {
      metrics.policyWasm.observe(elapsedMs / 1_000);
      if (fault !== undefined) metrics.policyWasmFault(fault);
    },
    killed: () => metrics.policyWasmKills.inc(),
  };
}
