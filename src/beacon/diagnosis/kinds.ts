/** The kinds of faults, and what each fault that an end signs means to a reader. Pure. */
import type { FaultCode, LINK_FAULTS } from "../records/record.js";

/** If a link has several of one level, the first one here is named. It explains those after it. */
export const FINDING_KINDS = [
  "some-paths",
  "probe-port",
  "no-answer",
  "new-flows",
  "host-stalled",
  "loss",
  "large-packets",
  "consul-port",
  "tcp",
  "flapping",
  "slow",
  "late-tail",
  "disputed",
] as const;
export type FindingKind = (typeof FINDING_KINDS)[number];

/** `bad` is an alarm. `degraded` ends the green, and moves no work. */
export const LEVELS = ["bad", "degraded"] as const;
export type Level = (typeof LEVELS)[number];

/** The words that programs written for release 0.2 know. */
export type CoarseKind = (typeof LINK_FAULTS)[number] | "disputed";

export const MEANINGS: Readonly<Record<FaultCode, { kind: FindingKind; level: Level }>> = {
  "no-answer": { kind: "no-answer", level: "bad" },
  loss: { kind: "loss", level: "bad" },
  slow: { kind: "slow", level: "bad" },
  flapping: { kind: "flapping", level: "bad" },
  "large-packets": { kind: "large-packets", level: "bad" },
  "dead-paths": { kind: "some-paths", level: "bad" },
  "new-flows": { kind: "new-flows", level: "bad" },
  tcp: { kind: "tcp", level: "bad" },
  "lossy-paths": { kind: "some-paths", level: "degraded" },
  "late-tail": { kind: "late-tail", level: "degraded" },
  "host-stalled": { kind: "host-stalled", level: "degraded" },
  "slight-loss": { kind: "loss", level: "degraded" },
  "slight-delay": { kind: "slow", level: "degraded" },
  // It is over when it is signed, and never part of a link, so it is only in the list of past faults.
  interruption: { kind: "no-answer", level: "degraded" },
};

export function coarseKindOf(kind: FindingKind): CoarseKind {
  switch (kind) {
    case "probe-port":
    case "no-answer":
      return "no-answer";
    case "slow":
    case "late-tail":
    case "host-stalled":
      return "slow";
    case "disputed":
      return kind;
    default:
      return "loss";
  }
}

/** Sorts the worst first. */
export function compareKinds(a: { kind: FindingKind; level: Level }, b: { kind: FindingKind; level: Level }): number {
  return (
    LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level) || FINDING_KINDS.indexOf(a.kind) - FINDING_KINDS.indexOf(b.kind)
  );
}
