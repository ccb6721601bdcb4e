/**
 * Declares the metrics that only the placement leader can compute. The leader sets them itself. While a controller
 * leads, the watchdog also sets them on a few sidecars, because Prometheus does not scrape a controller.
 */
import type { Counter, Gauge, Registry } from "prom-client";
import { metricFactories } from "../../../runtime/telemetry/metric-factories.js";
import type { LeaderReport, MoveCount, StuckCounts } from "./leader-report.js";

export const STUCK_STATES: readonly (keyof StuckCounts)[] = ["moved-too-often", "may-live", "no-node"];

const EXPORTERS =
  "The placement leader exports this metric, and if the leader is a controller, " +
  "up to five sidecars export a copy.";

const MOVES = "hypercore_ibrl_allocation_moves_total";

/** The scrape is open, so with --private-reads one series without a name stands for the longest outage. */
const HIDDEN_WORKLOAD = { id: "", workload: "(hidden)", reason: "run `hypercore cluster list`" };

/** All callers with the same registry share the gauges. */
export function leaderGauges(registry: Registry, { hasPrivateReads = false } = {}) {
  const gaugeBy = (name: string, help: string, ...labels: string[]) =>
    (registry.getSingleMetric(name) as Gauge | undefined) ??
    metricFactories(registry).gaugeBy(name, `${help} ${EXPORTERS}`, ...labels);
  const stuck = gaugeBy(
    "hypercore_ibrl_workloads_stuck",
    "Number of workloads that need to move but cannot, by state. " +
      "The state moved-too-often means that the workload keeps failing, and may-live means that its old " +
      "allocation may still be running. Both need an operator's attention. " +
      "The state no-node means that no node can run the workload.",
    "state",
  );
  const down = gaugeBy(
    "hypercore_ibrl_workload_down_seconds",
    "Time for which a placed workload has not run although it should, for the 10 that have been down longest. " +
      "Without a leader, every sidecar with --enable-placement reports these workloads.",
    "id",
    "workload",
    "reason",
  );
  const ranksCurrent = gaugeBy(
    "hypercore_ibrl_ranks_current",
    "1 while the ranks of a policy in --nomad-policies are kept up to date, and otherwise 0.",
    "policy",
  );
  const staying = gaugeBy(
    "hypercore_ibrl_allocations_staying",
    "Number of allocations that should leave a faulty or worse-ranked node, or be rebalanced, but have not moved, by reason.",
    "reason",
  );
  const moves =
    (registry.getSingleMetric(MOVES) as Counter | undefined) ??
    metricFactories(registry).counter(
      MOVES,
      "Number of allocations that the present leader has moved, by the move's goal and outcome. " +
        `The outcome missed means that Nomad placed the replacement where it did not help. ${EXPORTERS}`,
      "goal",
      "outcome",
    );
  return {
    setMoves: (counts: readonly MoveCount[]) => {
      moves.reset();
      for (const { goal, outcome, count } of counts) moves.inc({ goal, outcome }, count);
    },
    setStaying: (counts: NonNullable<LeaderReport["staying"]>) => {
      staying.reset();
      for (const { reason, count } of counts) staying.set({ reason }, count);
    },
    /** Passing undefined removes the gauge's values. */
    setStuck: (counts: StuckCounts | undefined) => {
      stuck.reset();
      if (counts !== undefined) for (const state of STUCK_STATES) stuck.set({ state }, counts[state]);
    },
    setDown: (workloads: NonNullable<LeaderReport["down"]>, nowMs: number) => {
      down.reset();
      for (const { id, name, reason, sinceMs } of workloads.toSorted((a, b) => b.sinceMs - a.sinceMs))
        down.set(hasPrivateReads ? HIDDEN_WORKLOAD : { id, workload: name, reason }, (nowMs - sinceMs) / 1_000);
    },
    setRanksCurrent: (byPolicy: ReadonlyMap<string, boolean>) => {
      ranksCurrent.reset();
      for (const [policy, isCurrent] of byPolicy) ranksCurrent.set({ policy }, Number(isCurrent));
    },
  };
}
