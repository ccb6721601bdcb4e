/** Decides whether the callers of a group's services can do without one of its allocations. It does no I/O. */
import { type Instance, LEVEL } from "../health/health.js";
import type { StayReason } from "./stay-reason.js";

/** The instances of one allocation. A worker without services has none. */
type Instances = readonly Instance[];

/** Returns a reason unless `needed` siblings serve at least as well as the allocation, in each of its services. */
export function lackOfStandIns(own: Instances, siblings: readonly Instances[], needed: number): StayReason | undefined {
  const shortfalls = siblings.flatMap((sibling) => own.find((one) => levelIn(sibling, one, own) < one.level) ?? []);
  const [first] = shortfalls;
  if (first === undefined || siblings.length - shortfalls.length >= needed) return undefined;
  const lone = own.find((one) => one.level > LEVEL.critical && !isServedBy(siblings, one, own));
  return lone === undefined
    ? { code: "too-few-serving", service: first.service, needed }
    : { code: "serves-alone", service: lone.service };
}

/** Returns a reason if one of the group's services is down everywhere. Nothing would then show that a replacement works. */
export function outageOf(group: readonly Instances[]): StayReason | undefined {
  const fullest = group.reduce((a, b) => (b.length > a.length ? b : a), []);
  const down = fullest.find((one) => !isServedBy(group, one, fullest));
  return down && { code: "none-serving", service: down.service };
}

function isServedBy(siblings: readonly Instances[], instance: Instance, own: Instances): boolean {
  return siblings.some((sibling) => levelIn(sibling, instance, own) > LEVEL.critical);
}

/**
 * Returns how well a sibling serves in place of one of the `own` instances. Services whose names differ by allocation
 * cannot be paired, so the sibling needs as many of them, and its worst one counts.
 */
function levelIn(sibling: Instances, instance: Instance, own: Instances): number {
  const same = sibling.find(({ key }) => key === instance.key);
  if (same !== undefined) return same.level;
  if (sibling.length < own.length) return LEVEL.critical;
  const unpaired = sibling.filter(({ key }) => !own.some((one) => one.key === key));
  return Math.min(...unpaired.map(({ level }) => level));
}
