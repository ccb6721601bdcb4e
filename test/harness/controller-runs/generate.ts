/** Generates the scenario of a run: a small cluster, its jobs, and what happens to them. A seed always gives the same. */
import type { SchedulerConfig } from "../generated-clusters/scheduler.js";
import { pick, type Random, seededRandom, shuffled } from "../seeded-random.js";
import type { Turnover } from "./turnover.js";

export const MINUTE_MS = 60_000;
export const MAX_COUNT = 5;
/** In percent of a client. */
export const ALLOCATION_SIZE = 4;
/** A job that starts this slowly misses the deadline of Nomad's default `migrate` block. */
export const SLOWEST_START_MS = 6 * MINUTE_MS;
export const LONGEST_MIN_HEALTHY_TIME_MS = 2 * MINUTE_MS;
/** By this time, the controllers have ranked the clients. */
export const JOBS_START_AT_MS = 60_000;
const FIRST_FAILOVER_AT_MS = 4 * MINUTE_MS;

export interface JobSpec {
  id: string;
  namespace: string;
  followsRanks: boolean;
  leavesBadHosts: boolean;
  /** True if the job has ibrl_rebalance, or is selected. */
  rebalances?: boolean;
  /** True if --rebalance selects the job, which then has no ibrl_rebalance. */
  isSelected?: boolean;
}

export interface GroupSpec {
  job: JobSpec;
  /** A name that no other job's group has. */
  name: string;
  count: number;
  /** The value of ibrl_min_healthy. */
  minHealthy: number | undefined;
  hasDistinctHosts: boolean;
  /** The only client that the group may use. */
  pinnedTo?: number;
  /** False if the user has left the guard out of the blocks without the spread. */
  hasGuard?: boolean;
  /** True if the blocks are those of `policy render --spread`. */
  hasSpread?: boolean;
  /** True if the group has none of the blocks of `policy render`. */
  hasNoPolicy?: boolean;
  /** What an even spread of the group's own is over. */
  ownSpread?: "zone" | "client";
  /** True if the user has pasted the spread only after the first placement. */
  startsGathered?: boolean;
  /** The delay of each task. By default, it is just above zero. The model's tasks end at once either way. */
  shutdownDelayMs?: number;
  checks: "consul" | "nomad" | "none";
  /** The block that declares the service. With `poststart`, the main task has that hook, and no `sidecar`. */
  serviceIn: "group" | "task" | "poststart";
  onUpdate: "require_healthy" | "ignore";
  /** True if the service uses Connect. Such a service is in Consul even if it has no check. */
  hasProxy: boolean;
  /** True if only the first allocation ever passes its check. */
  hasStandbys: boolean;
  /** True if a broken task hangs until `check_restart` ends it. */
  hasCheckRestart: boolean;
  /** The group also has a sidecar task, and a short task with each hook. */
  hasOtherTasks: boolean;
  /** The main task serves this long after its start. */
  startupMs: number;
  minHealthyTimeMs: number;
  /** The `mode` of the `restart` block. */
  restartMode: "fail" | "delay";
}

const ALLOCATION_FAULTS = [
  "failing checks",
  "crashing tasks",
  "broken proxies",
  "ordered restarts",
  "nothing starts on a node",
  "nothing starts anywhere",
] as const;
const FAULT_KINDS = [
  ...ALLOCATION_FAULTS,
  "new allocations fail their checks",
  "new allocations crash",
  "lossy node",
  "refused writes",
  "slow writes",
  "no Consul leader",
  "no Nomad leader",
  "dead Nomad agent",
  "revoked Consul token",
  "revoked Nomad token",
  "hidden checks",
  "paused leader",
  "killed leader",
  "deployment",
  "broken deployment",
  "paused deployment",
  "operator's pause",
  "scaling",
  "drain",
] as const;
/** With these faults, Nomad calls a replacement healthy although it does not serve. */
const HIDDEN_FAULTS = ["new allocations fail ignored checks", "warnings near the database"] as const;
type ZoneFault = "dead zone" | "dead node" | "slow node" | "missing database" | "nothing starts far away";
type MarkFault = "trouble after marks" | "job left out of the selection" | "job excepted from the selection";
export type FaultKind =
  | (typeof FAULT_KINDS | typeof HIDDEN_FAULTS)[number]
  | ZoneFault
  | MarkFault
  | "leader killed in a move";

export interface Fault {
  kind: FaultKind;
  atMs: number;
  /** A fault without an end stays during the recovery. */
  forMs: number | undefined;
  /** This seed chooses the fault's victims when it begins. */
  seed: number;
  /** The node that a lossy or dead fault, or a drain, must hit. */
  node?: number;
}

export interface Scenario extends SchedulerConfig {
  seed: number;
  /** The nodes take turns in the zones. The database begins on the first node. */
  nodes: number;
  /** Labelled zones. The default is two distant ones, which have labels only with a turnover. */
  zones?: { count: number; areClose: boolean };
  /** Other work takes this percentage of each client. By default, the clients are empty. */
  loads?: readonly number[];
  eligibility: "on" | "dry-run" | "off";
  groups: readonly GroupSpec[];
  failovers: readonly { atMs: number; node: number }[];
  faults: readonly Fault[];
  /** Nothing begins or ends after this time. */
  quietAtMs: number;
  turnover?: Turnover;
  /** How often each node's agent removes the marks, if at all. Without the list, the controllers' token may not mark. */
  fullSyncIntervalsMs?: readonly (number | undefined)[];
}

export const zoneOf = (node: number, zoneCount = 2): number => node % zoneCount;

export function generateScenario(seed: number): Scenario {
  const random = seededRandom(seed);
  const nodes = pick([4, 5, 6, 6], random);
  const groups = drawGroups(pick([2, 3, 4, 5, 7], random), random);
  const times = [FIRST_FAILOVER_AT_MS + between(0, 30_000, random)];
  for (let more = pick([0, 0, 1, 1, 2, 3], random); more > 0; more--)
    times.push(Math.max(...times) + between(30_000, 9 * MINUTE_MS, random));
  const faults = [...drawFaults(times, random), ...drawFaultsOfMoves(times, seededRandom(-55 * seed))];
  const quietAtMs = Math.max(...times, ...faults.map(({ atMs, forMs = 0 }) => atMs + forMs)) + 1_000;
  // A last failover gives work to a controller that has stalled. It also erases the count of moves, which can hide a bug.
  if (random() < 0.5) times.push(quietAtMs);
  const blocksRandom = seededRandom(seed + 2 ** 28);
  const nodesIn = (zone: number) => [...Array(nodes).keys()].filter((node) => zoneOf(node) === zone);
  return {
    seed,
    nodes,
    algorithm: random() < 0.7 ? "binpack" : "spread",
    countsZeroAffinity: random() < 0.5,
    eligibility: pick(["on", "on", "on", "dry-run", "off", "off"] as const, random),
    groups: groups.map((group) => ({ ...group, hasGuard: blocksRandom() < 0.7 })),
    failovers: times.map((atMs, i) => ({ atMs, node: pick(nodesIn((i + 1) % 2), random) })),
    faults,
    quietAtMs,
  };
}

function drawGroups(length: number, random: Random): GroupSpec[] {
  let job: JobSpec | undefined;
  return Array.from({ length }, (_, i) => {
    if (job === undefined || random() < 0.65)
      job = {
        id: `job-${i + 1}`,
        namespace: pick(["default", "shop"], random),
        followsRanks: random() < 0.9,
        leavesBadHosts: random() < 0.5,
      };
    return drawGroup(job, `group-${i + 1}`, random);
  });
}

function drawGroup(job: JobSpec, name: string, random: Random): GroupSpec {
  const count = pick([1, 1, 2, 2, 3, 3, 3, 4], random);
  const checks = pick(["consul", "consul", "nomad", "nomad", "none"] as const, random);
  const startupMs = random() < 0.08 ? SLOWEST_START_MS : between(2_000, 40_000, random);
  const hasProxy = checks !== "nomad" && random() < 0.35;
  const onUpdate = checks !== "none" && random() < 0.4 ? "ignore" : "require_healthy";
  return {
    job,
    name,
    count,
    minHealthy: random() < (count < 3 ? 0.9 : 0.3) ? count - 1 : undefined,
    hasDistinctHosts: count < 4 && random() < 0.25,
    checks,
    serviceIn: hasProxy || checks === "none" ? "group" : pick(["group", "task", "poststart"] as const, random),
    onUpdate,
    hasProxy,
    hasStandbys: onUpdate === "ignore" && random() < 0.25,
    hasCheckRestart: checks !== "none" && onUpdate !== "ignore" && random() < 0.3,
    hasOtherTasks: random() < 0.5,
    // Without a check, nobody can know that a running task does not serve.
    startupMs: checks === "none" ? 0 : startupMs,
    minHealthyTimeMs: pick([10_000, 10_000, 10_000, 30_000, LONGEST_MIN_HEALTHY_TIME_MS], random),
    restartMode: pick(["fail", "delay"] as const, random),
  };
}

/**
 * The faults begin around the failovers, because the controller stops allocations then. Each run has only some of the
 * kinds (swarm testing), since outages in every run would leave few stops to judge.
 */
function drawFaults(failoversMs: readonly number[], random: Random): Fault[] {
  const kinds = [
    pick(ALLOCATION_FAULTS, random),
    ...shuffled(FAULT_KINDS, random).slice(0, pick([2, 3, 5, 7], random)),
  ];
  return [...kinds, pick(kinds, random), pick(kinds, random)]
    .map((kind, i) => {
      // The first fault outlasts the wait before a move.
      const forMs = (i === 0 ? 5 * MINUTE_MS : 0) + between(10_000, pick([1, 8, 15], random) * MINUTE_MS, random);
      // The cluster must recover without one agent. If the agent always returned, no hand-over would be needed.
      const isPermanent = kind === "dead Nomad agent" && i < kinds.length && random() < 0.7;
      return {
        kind,
        atMs: pick(failoversMs, random) + between(-30_000, i === 0 ? 70_000 : 150_000, random),
        forMs: isPermanent ? undefined : forMs,
        seed: Math.floor(2 ** 32 * random()),
      };
    })
    .sort((a, b) => a.atMs - b.atMs);
}

/** These faults begin just after a failover. A hidden one outlasts a move's deadline and the pause that follows. */
function drawFaultsOfMoves(failoversMs: readonly number[], random: Random): Fault[] {
  const atMs = pick(failoversMs, random) + 1_000;
  const faults: Fault[] = [
    { kind: pick(HIDDEN_FAULTS, random), atMs, forMs: between(15 * MINUTE_MS, 20 * MINUTE_MS, random), seed: 0 },
    { kind: "leader killed in a move", atMs, forMs: between(3 * MINUTE_MS, 8 * MINUTE_MS, random), seed: 0 },
  ];
  return faults.filter(() => random() < 0.25);
}

/** Returns whole seconds, so that the timers of a run share few wake-ups. */
export function between(minMs: number, maxMs: number, random: Random): number {
  return 1_000 * Math.round((minMs + (maxMs - minMs) * random()) / 1_000);
}
