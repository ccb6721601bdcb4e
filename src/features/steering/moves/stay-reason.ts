/** Declares why an allocation stays on its node. The ledger stores the code, and stay-text.ts has the words. */
import type { HealthProblem } from "../health/health.js";

export type StayReason = GroupObstacle | UnsafeStop | NoGain | NotYet | LeaderFailure;

/** The job file keeps all allocations of the group in place. */
export type GroupObstacle =
  | { code: "not-opted-in" | "not-a-service" | "not-one-policy" | "invalid-min-healthy" | "sticky-disk" }
  | { code: "not-rescheduled" }
  | { code: "group-too-small"; count: number; minHealthy: number | undefined }
  | { code: "sticky-volume" | "per-allocation-volume" | "single-node-volume"; volume: string }
  | { code: "local-data"; kind: "host volume" | "mount"; name: string };

/** The stop could harm the service. */
type UnsafeStop =
  | { code: "group-removed" | "old-version" | "group-incomplete" | "deploying" }
  | { code: "serves-alone" | "none-serving"; service: string }
  | { code: "too-few-serving"; service: string; needed: number }
  | { code: "too-few-healthy"; needed: number }
  | { code: "unhealthy" | "health-unknown"; allocationId: string; node: string; problem: HealthProblem };

/** The replacement would probably not reach a better node. */
type NoGain =
  | { code: "ranks-not-preferred" | "small-gain" | "better-nodes-taken" }
  | { code: "own-rules"; rules: readonly string[] }
  | { code: "no-room" | "no-room-on-better-nodes"; obstacles: readonly string[] }
  | { code: "too-few-better-nodes"; needed: number }
  | { code: "too-many-misses" | "no-lasting-gain"; moves: number };

/** The reason ends by itself. */
type NotYet =
  | { code: "paused" | "queued" | "moving" | "ranks-unknown" | "ranks-changing" | "ranks-not-written" }
  | { code: "waiting" | "target-flapping"; untilMs: number }
  | { code: "retry-backoff"; backoffMs: number }
  | { code: "replacement-failed"; jobId: string; untilMs: number }
  | { code: "too-many-replacements"; count: number }
  | { code: "other-replacement"; jobId: string };

type LeaderFailure = { code: "call-failed"; namespace: string; error: string } | { code: "reading-too-old" };

/** Holds the result of a rule that lets a move proceed with some values, or says why the allocation stays. */
export type Verdict<T> = (T & { stay?: undefined }) | { stay: StayReason };
