/** Plays a scenario with two controllers in virtual time, until the cluster has recovered or the time for that is up. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { LOAN_KEY } from "../../../src/features/steering/ranks/loans/mark.js";
import { Autoscaler } from "./autoscaler.js";
import { Controller } from "./controller.js";
import { beginFault } from "./faults.js";
import { JOBS_START_AT_MS, MINUTE_MS, type Scenario } from "./generate.js";
import { failureTimeOf } from "./properties/harm.js";
import { Judge } from "./properties/judge.js";
import { Loans } from "./properties/loans.js";
import { Recovery } from "./properties/recovery.js";
import { World } from "./world.js";

const TICK_MS = 1_000;
const RECOVERY_CHECK_INTERVAL_MS = 10_000;
/** A recovery counts once it has lasted for longer than a change of rank takes. */
const STABLE_FOR_MS = 2 * MINUTE_MS;
/** An oscillation would show only after the wait before a move. */
const SPREAD_STABLE_FOR_MS = STABLE_FOR_MS + 5 * MINUTE_MS;

export type Run = Awaited<ReturnType<typeof playScenario>>;

/** Rejects if a controller crashes, or makes a call that the models lack. */
export async function playScenario(scenario: Scenario) {
  const world = new World(scenario);
  const autoscaler = scenario.turnover && new Autoscaler(world, scenario.turnover);
  const loans = autoscaler && new Loans(world, autoscaler);
  const judge = new Judge(world, loans);
  world.onStop = (allocation) => judge.judgeStop(allocation);
  world.marks.onMark = (allocation) => judge.judgeMark(allocation);
  world.onFailedReplacement = (jobId) => judge.judgeFailure(jobId);
  const directory = mkdtempSync(join(tmpdir(), "controller-run-"));
  const controllers = [0, 1].map((node) => new Controller(world, node, join(directory, String(node))));
  try {
    await autoscaler?.start();
    if (scenario.zones?.areClose) await world.storeNearPolicy();
    schedule(world, controllers);
    startTicking(world, judge, controllers);
    for (const controller of controllers) controller.start();
    await pass(world, scenario.quietAtMs);
    const recovery = new Recovery(world);
    const settledAfterMs = await awaitRecovery(world, judge, recovery);
    const groups = recovery.groups();
    return {
      violations: judge.violations,
      timeline: world.timeline.lines,
      stops: judge.stops.length,
      failedMoves: judge.stops.filter((stop) => failureTimeOf(stop) !== undefined).length,
      outcomes: judge.outcomes.checked,
      countedOutcomes: judge.outcomes.counted,
      marks: world.marks.counts,
      loans: loans?.borrowers.size ?? 0,
      crossings: judge.sides?.crossings.map(({ isOutward, isWasted }) => ({ isOutward, isWasted })) ?? [],
      stopsOffPoorClients: judge.holdingBack.stopsOffPoorClients(),
      rebalancingStops: judge.rebalancing.stops(),
      evenGroups: recovery.evenGroups(),
      groups,
      maxOpenMoves: judge.maxOpenMoves,
      /** The time is undefined if the cluster has not recovered, or the leader has given up on a group. */
      recoveryMs: groups.some(({ hasGivenUp }) => hasGivenUp) ? undefined : settledAfterMs,
    };
  } finally {
    for (const { process } of controllers) process?.kill();
    await world.time.pass(0);
    rmSync(directory, { recursive: true });
  }
}

function schedule(world: World, controllers: readonly Controller[]): void {
  const { scenario, time, timeline, nomad } = world;
  const { groups, faults, failovers, ...cluster } = scenario;
  for (const part of [cluster, ...groups]) timeline.add("scenario", JSON.stringify(part));
  for (const group of groups) time.after(JOBS_START_AT_MS, () => nomad.register(group));
  for (const fault of faults) time.after(fault.atMs, () => beginFault(fault, world, controllers));
  for (const { atMs, node } of failovers) time.after(atMs, () => world.failOver(node));
}

function startTicking(world: World, judge: Judge, controllers: readonly Controller[]): void {
  let lastState = "";
  const tick = () => {
    world.advance();
    judge.observe();
    const { nomad, leader } = world;
    judge.observeMarks(controllers[leader ?? -1]?.isLeading === true);
    const ranks = nomad.clients
      .map(
        ({ index, meta }) =>
          `${nomad.rankOf(index) ?? "-"}${nomad.sideOf(index)?.[0] ?? ""}${meta.has(LOAN_KEY) ? "*" : ""}`,
      )
      .join(" ");
    const state = `ranks ${ranks}, ${leader === undefined ? "nobody" : `controller-${leader + 1}`} has the lock`;
    if (state !== lastState) world.timeline.add("cluster", state);
    lastState = state;
    world.time.after(TICK_MS, tick);
  };
  tick();
}

async function awaitRecovery(world: World, judge: Judge, recovery: Recovery): Promise<number | undefined> {
  const stableForMs = world.scenario.zones ? SPREAD_STABLE_FOR_MS : STABLE_FOR_MS;
  let recoveryMs = 0;
  let stops = judge.stops.length;
  for (let passedMs = 0; passedMs - recoveryMs < stableForMs; passedMs += RECOVERY_CHECK_INTERVAL_MS) {
    const open = await recovery.unrecovered();
    // A cluster has come to rest only if nothing is stopped either.
    if (judge.stops.length > stops) open.push("allocations are still being stopped");
    if (world.marks.checks.length > 0) open.push("an instance is out of rotation");
    stops = judge.stops.length;
    if (open.length > 0) recoveryMs = passedMs + RECOVERY_CHECK_INTERVAL_MS;
    if (recoveryMs > recovery.limitMs) {
      judge.report("recovery", open.join(", "));
      // The ledger has the leader's reason for each allocation that stays.
      world.timeline.add("ledger", JSON.stringify(await world.ledger()));
      return undefined;
    }
    await pass(world, RECOVERY_CHECK_INTERVAL_MS);
  }
  return recoveryMs;
}

async function pass({ time, errors }: World, ms: number): Promise<void> {
  await time.pass(ms);
  if (errors.length > 0) throw errors[0];
}
