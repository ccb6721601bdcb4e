/** Defines the kinds and levels of findings, and maps each signed fault code to them. Pure. */
import type { FaultCode } from "../records/record.js";

/**
 * If a link has several faults of one level, the kind that comes first in this list is reported, because it can cause
 * the later ones.
 */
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

/** `bad` raises an alarm. `degraded` is a warning, and no workload is moved for it. */
export const FAULT_LEVELS = ["bad", "degraded"] as const;
export type FaultLevel = (typeof FAULT_LEVELS)[number];

export const FAULT_CLASSIFICATION: Readonly<Record<FaultCode, { kind: FindingKind; level: FaultLevel }>> = {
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
  // An interruption has already ended when it is signed, so it appears only in the list of past faults.
  interruption: { kind: "no-answer", level: "degraded" },
};

/** Sorts the worst first: by level, and then by kind. */
export function compareKinds(
  a: { kind: FindingKind; level: FaultLevel },
  b: { kind: FindingKind; level: FaultLevel },
): number {
  return (
    FAULT_LEVELS.indexOf(a.level) - FAULT_LEVELS.indexOf(b.level) ||
    FINDING_KINDS.indexOf(a.kind) - FINDING_KINDS.indexOf(b.kind)
  );
}

/** Programs written for release 0.2 know only these kinds of findings (diagnosed network problems). */
export type Release02FindingKind = "no-answer" | "loss" | "slow" | "disputed";

/** Maps a kind of finding to the closest one that release 0.2 has. */
export function toRelease02FindingKind(kind: FindingKind): Release02FindingKind {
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
