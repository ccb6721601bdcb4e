import type { Runtime } from "../../runtime/runtime.js";
import type { Agents } from "../../sidecar/self/agents.js";
import type { Self } from "../../sidecar/self/self.js";
import type { RunRecordMetrics } from "./metrics.js";
import type { RunRecordSettings } from "./settings.js";

/** The recorder, the root publisher and the traffic meter all depend on this context. */
export interface RunRecordsContext {
  settings: RunRecordSettings & { stateDir: string };
  runtime: Runtime;
  agents: Agents;
  self: Self;
  metrics: RunRecordMetrics;
}
