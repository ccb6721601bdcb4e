/**
 * A node can sign these faults, which are numbered on the wire in this order. diagnosis/kinds.ts interprets them.
 * A degraded fault has its own number, because the number alone gives a fault's level.
 */
export const FAULT_CODES = [
  "no-answer",
  "loss",
  "slow",
  "flapping",
  "late-tail",
  "large-packets",
  "dead-paths",
  "lossy-paths",
  "new-flows",
  "tcp",
  "host-stalled",
  "slight-loss",
  "slight-delay",
  "interruption",
] as const;
export type FaultCode = (typeof FAULT_CODES)[number];
