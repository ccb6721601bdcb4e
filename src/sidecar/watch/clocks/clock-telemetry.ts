/** Reports wrong clocks in the cluster as metrics, and logs each change. */
import { offsetText } from "../../../beacon/diagnosis/causes/clocks.js";
import type { Logger } from "pino";
import type { OwnProblems } from "../../self/own-problems.js";
import type { ClockFaults, ClockWatch } from "./clock-watch.js";
import type { Metrics } from "../../../runtime/telemetry/metrics.js";

export interface ClockTelemetryDeps {
  metrics: Pick<Metrics, "clockOffset" | "clockFaults">;
  logger: Logger;
  clocks: Pick<ClockWatch, "faults">;
  problems: Pick<OwnProblems, "set">;
}

export class ClockTelemetry {
  /**
   * Clock faults are reported only if two checks in a row agree, because the first check after a stall of this process
   * can be wrong.
   */
  #previousSummary = "";
  #loggedSummary = "";

  constructor(private readonly deps: ClockTelemetryDeps) {}

  check(): void {
    const { metrics, clocks } = this.deps;
    const faults = clocks.faults();
    const summary = JSON.stringify([faults.whose ?? null, [...faults.peers.keys()].sort()]);
    const isSettled = summary === this.#previousSummary;
    this.#previousSummary = summary;
    if (!isSettled) return;
    const { medianMs, whose, peers } = faults;
    metrics.clockOffset.set(medianMs === undefined ? undefined : medianMs / 1_000);
    metrics.clockFaults({ own: whose === "own" ? 1 : 0, fleet: whose === "fleet" ? 1 : 0, peer: peers.size });
    if (summary !== this.#loggedSummary) this.#log(faults);
    this.#loggedSummary = summary;
  }

  #log({ whose, medianMs = 0, peers }: ClockFaults): void {
    const { logger, problems } = this.deps;
    const aheadMs = Object.fromEntries([...peers].map(([node, ms]) => [node, Math.round(ms)]));
    const offset = `${offsetText(Math.abs(medianMs))} ${medianMs > 0 ? "behind" : "ahead of"}`;
    problems.set("clock", whose === "own" ? offset : undefined, { peersAheadMs: Math.round(medianMs) });
    if (whose === "fleet")
      logger.error(
        { peersAheadMs: Math.round(medianMs) },
        "the clocks of most other nodes changed together, and this node's did not: check their time source",
      );
    if (peers.size > 0)
      logger.warn({ aheadMs }, "clocks of other nodes are wrong: rejecting their records until they are corrected");
    else if (whose === undefined && this.#loggedSummary !== "" && this.#loggedSummary !== NO_FAULTS_SUMMARY)
      logger.info({}, "all clocks are correct again");
  }
}

const NO_FAULTS_SUMMARY = JSON.stringify([null, []]);
