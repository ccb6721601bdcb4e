/** Gives a fault's sides and figures the form that the commands' JSON and the notifications share. Pure. */
import type { Finding } from "../diagnosis/findings.js";
import type { LinkIssue } from "../diagnosis/link-issue.js";

export function faultSidesJson(sides: Finding["sides"]) {
  return (
    sides?.map(({ label, nodes }) => ({ zone: null, rack: null, ...(label && { [label.type]: label.name }), nodes })) ??
    null
  );
}

export function faultMeasurementsJson(worst?: Omit<LinkIssue, "from" | "to" | "signers">, shareRatio?: number) {
  return {
    lossPercent: ratioToPercent(worst?.lossRatio),
    latencyMs: usToMs(worst?.rttUs),
    usualLatencyMs: usToMs(worst?.usualUs),
    largestPacketBytes: worst?.packetBytes ?? null,
    sharePercent: ratioToPercent(shareRatio),
    interruptions: worst?.interruptions ?? null,
  };
}

/** Returns the field `ports`, which only a finding about the workloads' ports has. */
export function faultPortsJson({ hint }: Finding) {
  return hint?.type === "ports" ? { ports: { cause: hint.cause, address: hint.address, port: hint.port ?? null } } : {};
}

/** Rounds to parts per million, the precision of signed ratios. Without rounding, 0.07 * 100 is 7.000000000000001. */
export function ratioToPercent(ratio: number | undefined): number | null {
  return ratio === undefined ? null : Math.round(ratio * 1e6) / 1e4;
}

export function usToMs(us: number | undefined): number | null {
  return us === undefined ? null : Math.round(us) / 1_000;
}
