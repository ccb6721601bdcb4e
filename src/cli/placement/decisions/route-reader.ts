/** Reads what `cluster route` needs. A proxy depends on the result, so it must outlast a failure of IBRL. */
import { problemsOf } from "../../../features/placement/targets/target.js";
import { type Route, route } from "../../../policy/route.js";
import type { Clock } from "../../../runtime/clock.js";
import { formatIsoTime } from "../../terminal/format-values.js";
import type { InstanceSource } from "./instances.js";
import type { LiveDecisionSource, LiveView } from "./live-decision.js";

export interface RouteReaderDependencies {
  cluster: Pick<LiveDecisionSource, "policies" | "read">;
  instances: Pick<InstanceSource, "read">;
  clock: Pick<Clock, "nowMs">;
  /** Gets each warning once, when it begins to apply. */
  warn(text: string): void;
}

const MISSING_TARGET_WARNING =
  "Until the policy's target is found, instances without a measured link to the target are not excluded.";

export class RouteReader {
  /** The last view keeps its time, because its values would otherwise expire. */
  #view: (LiveView & { nowMs: number }) | undefined;
  #warnings: readonly string[] = [];

  constructor(private readonly deps: RouteReaderDependencies) {}

  /** Rejects if the instances cannot be read, or if the nodes have never been read. */
  async read(signal?: AbortSignal): Promise<Route> {
    const { cluster, instances, clock, warn } = this.deps;
    const warnings: string[] = [];
    try {
      this.#view = { ...(await cluster.read({ signal, allowsUnreadable: true })), nowMs: clock.nowMs() };
    } catch (error) {
      if (this.#view === undefined || signal?.aborted) throw error;
      const time = formatIsoTime(this.#view.nowMs);
      warnings.push(
        `Ranking the current instances by the older measurements from ${time}: ${(error as Error).message}`,
      );
    }
    const { targets, ...view } = this.#view;
    const found = await route(await instances.read(signal), { ...view, policies: cluster.policies });
    warnings.push(...problemsOf(targets), ...(found.ignoresUnknownLinks ? [MISSING_TARGET_WARNING] : []));
    for (const warning of warnings) if (!this.#warnings.includes(warning)) warn(warning);
    this.#warnings = warnings;
    return found;
  }
}
