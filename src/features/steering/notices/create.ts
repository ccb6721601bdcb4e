/** Builds the loops in which the leader finds what people should hear about, and publishes it. */
import { nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import type { Core } from "../../../feature.js";
import { type Loops, onTick } from "../../../runtime/loops.js";
import type { Placement } from "../../placement/create.js";
import { NodeReports } from "./node-reports.js";
import type { MovePlanner } from "../planner/move-planner.js";
import type { HealthReader } from "../health/health-reader.js";
import { MoveTracker } from "../moves/move-tracker.js";
import { countByReason } from "../moves/stay.js";
import { RANK } from "../ranks/rank.js";
import type { RankKeeper } from "../ranks/rank-keeper.js";
import type { RoundLoop } from "../round-loop.js";
import type { UpdateGuard } from "../update-guard.js";
import { Failovers } from "./failovers.js";
import { isMisplaced } from "./follow-progress.js";
import { LostPolicies } from "./lost-policies.js";
import { NamespacePermissions } from "./namespace-permissions.js";
import { NoticeKeeper } from "./notice-keeper.js";
import { RebalancingReports } from "./rebalancing-reports.js";

const INTERVAL_MS = 20_000;

export interface SteeringParts {
  ranks: Pick<RankKeeper, "status" | "inventory" | "current" | "targetOf" | "areWritesBehind">;
  planner: Pick<MovePlanner, "jobs" | "limit" | "stays">;
  rounds: Pick<RoundLoop, "stays" | "moveCounts">;
  guard: UpdateGuard;
  health: HealthReader;
  leads: () => string | undefined;
}

export function noticeLoops({ agents, settings, runtime }: Core, placement: Placement, parts: SteeringParts): Loops {
  const { ranks, planner, rounds, guard, health, leads } = parts;
  const { consul, consulHealth } = agents;
  const { lock } = placement;
  const { clock } = runtime;
  const nomad = agents.nomad.steering;
  const stillLeads = (signal: AbortSignal) => lock.stillHeld(signal);
  const leader = { rankStatus: () => ranks.status(), leads, stillLeads, clock };
  const keeper = new NoticeKeeper({
    consul,
    nomad,
    tracker: new MoveTracker({ nomad, health, clock }),
    lostPolicies: new LostPolicies({
      names: placement.settings.rankedPolicies,
      inventory: () => ranks.inventory(),
      userJobs: agents.nomad.userJobs,
      clock,
    }),
    guard,
    moveLimit: () => planner.limit.value,
    stays: () => rounds.stays,
    misplaced: () => planner.stays().filter((stay) => isMisplaced(stay, ranks.targetOf(stay.policy ?? ""))),
    ...leader,
  });
  const failovers = new Failovers({
    consul,
    nomad,
    planner,
    clients: () => ranks.current(),
    targetOf: (policy) => ranks.targetOf(policy),
    areRanksShown: (policy) =>
      !ranks.areWritesBehind() &&
      (ranks.current() ?? []).some((one) => !one.held && one.ranks.get(policy) === RANK.best),
    ...leader,
  });
  const reports = new RebalancingReports({ consul, stays: () => planner.stays(), ...leader });
  const nodeReports = new NodeReports({ consul, nomad: agents.nomad.userJobs, planner, ...leader });
  const ownNamespace = nomadSettingsFrom(settings.nomadEnv).namespace ?? "default";
  const permissions = new NamespacePermissions({ nomad, jobs: planner.jobs, ownNamespace, clock });
  const testPermissions = (signal: AbortSignal) =>
    permissions.update(leads() === undefined ? [] : planner.jobs.names, signal);
  lock.addReport(() => ({
    staying: countByReason(rounds.stays),
    moves: rounds.moveCounts,
    namespaces: permissions.results(),
  }));
  return {
    notices: onTick(clock, INTERVAL_MS, (signal) => keeper.round(signal), consulHealth.health("consul notices")),
    failovers: onTick(clock, INTERVAL_MS, (signal) => failovers.round(signal), consulHealth.health("consul failovers")),
    rebalancing: onTick(
      clock,
      INTERVAL_MS,
      (signal) => reports.round(signal),
      consulHealth.health("consul rebalancing"),
    ),
    "node reports": onTick(
      clock,
      INTERVAL_MS,
      (signal) => nodeReports.round(signal),
      consulHealth.health("consul node reports"),
    ),
    "namespace permissions": onTick(clock, INTERVAL_MS, testPermissions, consulHealth.health("nomad namespaces")),
  };
}
