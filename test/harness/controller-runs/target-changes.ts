/**
 * Generates and plays runs in which the database changes its zone once, often while the leader dies. The policy finds it
 * in Consul or by a DNS name. The controllers' timers are exact here, because these runs also judge how long things take.
 */
import { Resolver } from "node:dns/promises";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nearPolicy } from "../../../src/cli/placement/policies/derived-policy.js";
import { storePolicy } from "../ranked-cluster.js";
import { pick, seededRandom } from "../seeded-random.js";
import { Controller } from "./controller.js";
import { beginFault } from "./faults.js";
import { between, generateScenario, JOBS_START_AT_MS, MINUTE_MS, type Scenario, zoneOf } from "./generate.js";
import { POLICY } from "./model-nomad.js";
import { Judge } from "./properties/judge.js";
import { World } from "./world.js";

const ZONES = 3;
const TICK_MS = 1_000;
/** A round of the ranks, the time until Nomad shows them, and a round that a new leader can miss. */
const RANKS_WITHIN_MS = 35_000;
/** The time for which a DNS name's answers must be equal. It delays the ranks, but not the first stop. */
const DNS_SETTLES_MS = 30_000;
/** The same as for the ranks, the round that confirms them, and the wait of a minute. */
const FIRST_STOP_WITHIN_MS = RANKS_WITHIN_MS + 10_000 + MINUTE_MS;
/** This outlasts the usual wait, which a leader applies if it does not know of the failover. */
const WATCHED_FOR_MS = 8 * MINUTE_MS;

export interface TargetChange {
  scenario: Scenario;
  isDnsName: boolean;
  /** The database leaves the first node for this one. */
  failover: { atMs: number; node: number };
  /** A DNS name can point to the first node again after this time. */
  returnsAfterMs: number | undefined;
  leaderDiesAtMs: number | undefined;
}

export function generateTargetChange(seed: number): TargetChange {
  const base = generateScenario(seed);
  const random = seededRandom(seed + 2 ** 28);
  const atMs = between(4 * MINUTE_MS, 5 * MINUTE_MS, random);
  const isDnsName = random() < 0.65;
  const jobs = new Map(base.groups.map(({ job }) => [job.id, { ...job, followsRanks: true }]));
  // Each group could move at once, so that only the leader's waits decide when the first one does.
  const groups = base.groups.slice(0, 3).map((group) => ({
    ...group,
    job: jobs.get(group.job.id)!,
    count: 3,
    hasDistinctHosts: false,
    hasStandbys: false,
    startupMs: Math.min(group.startupMs, 30_000),
    minHealthyTimeMs: 10_000,
  }));
  const zones = { count: ZONES, areClose: random() < 0.5 };
  return {
    scenario: { ...base, nodes: 2 * ZONES, zones, groups, failovers: [], faults: [], quietAtMs: atMs + WATCHED_FOR_MS },
    isDnsName,
    failover: { atMs, node: pick([1, 2, 4, 5], random) },
    returnsAfterMs: isDnsName && random() < 0.55 ? between(20_000, MINUTE_MS, random) : undefined,
    leaderDiesAtMs: random() < 0.65 ? atMs + between(-10_000, MINUTE_MS, random) : undefined,
  };
}

/** The times in the result count from the failover. Rejects if a controller crashes. */
export async function playTargetChange(change: TargetChange) {
  const { scenario, failover, returnsAfterMs } = change;
  const world = new World(scenario);
  const judge = new Judge(world);
  const { time, timeline, nomad } = world;
  const seen: Seen = { ledSinceMs: 0 };
  world.onStop = (allocation) => {
    judge.judgeStop(allocation);
    // An allocation that Nomad placed far away may move in any case.
    if (timeline.nowMs >= failover.atMs && zoneOf(allocation.placed.client, ZONES) === 0)
      seen.firstStopAtMs ??= timeline.nowMs;
  };
  const directory = mkdtempSync(join(tmpdir(), "target-change-"));
  const controllers = [0, 1].map((node) => new Controller(world, node, join(directory, String(node))));
  const restoreDns = answerDns(() => `10.0.${zoneOf(world.database, ZONES)}.9`);
  try {
    await schedule(change, world, controllers);
    for (let leader = world.leader; timeline.nowMs < scenario.quietAtMs; leader = world.leader) {
      // Timers fire late only while nothing happens.
      timeline.lastEventAtMs = timeline.nowMs;
      await time.pass(TICK_MS);
      if (world.errors.length > 0) throw world.errors[0];
      world.advance();
      judge.observe();
      if (world.leader !== leader && seen.firstStopAtMs === undefined) seen.ledSinceMs = timeline.nowMs;
      const isBest = (node: number) => nomad.rankOf(node) === 1;
      if (world.zoneAround(failover.node).every(isBest) && !isBest(0)) seen.ranksAtMs ??= timeline.nowMs;
    }
    const sinceFailover = (atMs: number | undefined) => atMs && atMs - failover.atMs;
    const own = returnsAfterMs === undefined ? lateness(change, seen) : needlessStop(seen);
    return {
      violations: [...judge.violations.map(({ property, text }) => `${property}: ${text}`), ...own],
      ranksAfterMs: sinceFailover(seen.ranksAtMs),
      firstStopAfterMs: sinceFailover(seen.firstStopAtMs),
      timeline: timeline.lines,
      /** For reading what the leader has stored. */
      consul: world.consul.api(world.consul.agents[0]!),
    };
  } finally {
    for (const { process } of controllers) process?.kill();
    await time.pass(0);
    restoreDns();
    rmSync(directory, { recursive: true });
  }
}

interface Seen {
  /** The last time at which the lock changed hands before the first stop. */
  ledSinceMs: number;
  /** The first time at which only the new zone had the best rank. */
  ranksAtMs?: number;
  /** The time of the first stop in the zone that the database has left. */
  firstStopAtMs?: number;
}

async function schedule(change: TargetChange, world: World, controllers: readonly Controller[]): Promise<void> {
  const { scenario, isDnsName, failover, returnsAfterMs, leaderDiesAtMs } = change;
  const { consul, time, timeline, nomad } = world;
  const subnets = Array.from({ length: ZONES }, (_, zone) => `zone-${zone}=10.0.${zone}.0/24`);
  const file = nearPolicy(POLICY, isDnsName ? { service: "db.example.com", subnets } : { service: "db" });
  await storePolicy(consul.api(consul.agents[0]!), POLICY, JSON.parse(Buffer.from(file).toString()) as object);
  timeline.add("scenario", JSON.stringify(change));
  for (const group of scenario.groups) time.after(JOBS_START_AT_MS, () => nomad.register(group));
  for (const fault of scenario.faults) time.after(fault.atMs, () => beginFault(fault, world, controllers));
  time.after(failover.atMs, () => world.failOver(failover.node));
  if (returnsAfterMs !== undefined) time.after(failover.atMs + returnsAfterMs, () => world.failOver(0));
  if (leaderDiesAtMs !== undefined)
    time.after(leaderDiesAtMs, () => {
      timeline.add("FAULT", "the leader is killed");
      controllers.find(({ node }) => node === world.leader)?.process?.kill();
    });
  for (const controller of controllers) controller.start();
}

/** A new leader must follow as quickly as the old one would have, from the time at which it got the lock. */
function lateness({ failover, isDnsName }: TargetChange, seen: Seen): string[] {
  const { ledSinceMs, ranksAtMs = Infinity, firstStopAtMs = Infinity } = seen;
  const startMs = Math.max(failover.atMs, ledSinceMs);
  const late = (what: string, atMs: number, limitMs: number) =>
    atMs - startMs > limitMs ? [`${what} came ${(atMs - startMs) / 1_000} s after the failover or the election`] : [];
  return [
    ...late("the new ranks", ranksAtMs, RANKS_WITHIN_MS + (isDnsName ? DNS_SETTLES_MS : 0)),
    ...late("the first stop", firstStopAtMs, FIRST_STOP_WITHIN_MS),
  ];
}

function needlessStop({ firstStopAtMs }: Seen): string[] {
  return firstStopAtMs === undefined ? [] : ["an allocation left the zone to which the name returned within a minute"];
}

/** Answers this process's DNS queries without a packet. Returns the function that undoes that. */
function answerDns(address: () => string): () => void {
  const original = Object.getOwnPropertyDescriptor(Resolver.prototype, "resolve4") as PropertyDescriptor;
  Object.defineProperty(Resolver.prototype, "resolve4", { ...original, value: async () => [address()] });
  return () => Object.defineProperty(Resolver.prototype, "resolve4", original);
}
