/** Generates the histories of users' jobs: how each job is updated, and what its operator does meanwhile. */
import { pick, type Random, seededRandom } from "../seeded-random.js";

/**
 * What a release of a job does on the clients. A slow one becomes healthy, and one that hangs becomes unhealthy, only
 * when time passes. One that misses its deadline serves, although Nomad has found it unhealthy.
 */
export type Outcome =
  | "works"
  | "is slow"
  | "misses its deadline"
  | "hangs"
  | "crashes"
  | "crashes on most clients"
  | "fits nowhere";

export type HistoryEvent =
  | { update: Outcome }
  | "update in place"
  | "scale"
  | "revert"
  | "reject"
  | "pause"
  | "resume"
  | "promote"
  | "time passes"
  | "drain"
  | "drain, but keep system jobs"
  | "drain ends"
  | "make eligible";

export interface JobShape {
  type: "service" | "system";
  /** With a second group, which no update changes. */
  hasSecondGroup: boolean;
  maxParallel: number;
  /** True if the job has the same `update` block as its groups. Otherwise, its own limit is Nomad's default of one. */
  hasUpdateInJob: boolean;
  hasCanaries: boolean;
  autoReverts: boolean;
  /** Without a progress deadline, the first unhealthy allocation fails the deployment. */
  hasProgressDeadline: boolean;
  hasLimitedRescheduling: boolean;
  /** True if one client has Nomad 1.10, so that a system job gets no deployments. */
  hasOldClient: boolean;
}

export interface JobHistory {
  name: string;
  shape: JobShape;
  /** The outcome of the job's first release, if that is not "works". */
  first?: Outcome;
  /** One event happens in each round. */
  events: readonly HistoryEvent[];
}

/** The size of the long runs. */
export const HISTORIES_PER_SERVER = 150;
export const ROUNDS = 6;

const PLAIN_SERVICE: JobShape = {
  type: "service",
  hasSecondGroup: false,
  maxParallel: 1,
  hasUpdateInJob: true,
  hasCanaries: false,
  autoReverts: false,
  hasProgressDeadline: false,
  hasLimitedRescheduling: false,
  hasOldClient: false,
};
const PLAIN_SYSTEM_JOB: JobShape = { ...PLAIN_SERVICE, type: "system" };

/** Writes to the clients take each of these jobs down to zero allocations. */
export const HARMFUL_HISTORIES: readonly JobHistory[] = [
  { name: "fits-nowhere", shape: PLAIN_SYSTEM_JOB, events: [{ update: "fits nowhere" }] },
  {
    name: "not-rescheduled",
    shape: { ...PLAIN_SERVICE, hasLimitedRescheduling: true },
    events: [{ update: "crashes" }],
  },
];

/** These system jobs serve, although their first deployment has missed its deadline. Only the last update is a good one. */
export const NEVER_HEALTHY_HISTORIES: readonly JobHistory[] = (
  ["crashes", "fits nowhere", "misses its deadline", "works"] as const
).map((update) => ({
  name: `never-healthy-${update.replaceAll(" ", "-")}`,
  shape: PLAIN_SYSTEM_JOB,
  first: "misses its deadline",
  events: [{ update }],
}));

/** No update of these jobs fails, but an older version runs for a while. None may get the advice to revert. */
export const HEALTHY_HISTORIES: readonly JobHistory[] = [
  {
    name: "updated-in-a-drain",
    shape: { ...PLAIN_SYSTEM_JOB, maxParallel: 0 },
    events: ["drain, but keep system jobs", { update: "works" }, "drain ends"],
  },
  { name: "old-client", shape: { ...PLAIN_SYSTEM_JOB, hasOldClient: true }, events: [{ update: "works" }] },
  { name: "updated-in-place", shape: { ...PLAIN_SYSTEM_JOB, maxParallel: 0 }, events: ["update in place"] },
];

const GOOD_OUTCOMES: readonly Outcome[] = ["works", "works", "is slow"];
const OUTCOMES: readonly Outcome[] = [
  "works",
  "is slow",
  "is slow",
  "hangs",
  "crashes",
  "crashes on most clients",
  "crashes",
  "fits nowhere",
  "fits nowhere",
];
const CHORES: readonly HistoryEvent[] = ["update in place", "scale", "drain", "drain, but keep system jobs"];
const AFTER_DRAIN: readonly HistoryEvent[] = ["drain ends", "make eligible"];
const IN_GOOD_UPDATE: readonly HistoryEvent[] = ["promote", "time passes"];
const IN_ANY_UPDATE: readonly HistoryEvent[] = [...IN_GOOD_UPDATE, "reject", "reject", "pause", "resume", "revert"];

export function generateHistory(seed: number, rounds: number): JobHistory {
  const random = seededRandom(seed);
  const shape = generateShape(random);
  // In a third of the histories nothing goes wrong, so that needless holds show.
  const isLucky = random() < 1 / 3;
  const outcomes = isLucky ? GOOD_OUTCOMES : OUTCOMES;
  const events: HistoryEvent[] = [];
  while (events.length < rounds) {
    const hasUpdate = events.some((event) => typeof event === "object");
    const hasDrain = events.some((event) => typeof event === "string" && event.startsWith("drain"));
    const draw = random();
    if (draw < (hasUpdate ? 0.2 : 0.75)) events.push({ update: pick(outcomes, random) });
    else if (hasUpdate && draw < 0.7) events.push(pick(isLucky ? IN_GOOD_UPDATE : IN_ANY_UPDATE, random));
    else events.push(pick(hasDrain ? [...CHORES, ...AFTER_DRAIN, ...AFTER_DRAIN] : CHORES, random));
  }
  const hasSystemDeployments = shape.type === "system" && shape.maxParallel > 0 && !shape.hasOldClient;
  const isLate = hasSystemDeployments && random() < 0.25;
  return { name: `seed-${seed}`, shape, events, ...(isLate && { first: "misses its deadline" }) };
}

function generateShape(random: Random): JobShape {
  const type = pick(["service", "system"] as const, random);
  const maxParallel = pick([0, 1, 1, 1, 2], random);
  return {
    type,
    maxParallel,
    hasUpdateInJob: random() < 0.5,
    hasSecondGroup: random() < 0.25,
    hasCanaries: maxParallel > 0 && random() < 0.35,
    autoReverts: random() < 0.25,
    hasProgressDeadline: random() < 0.5,
    hasLimitedRescheduling: random() < 0.5,
    hasOldClient: type === "system" && random() < 0.15,
  };
}
