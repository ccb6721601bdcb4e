/** Decides whether the callers of a group's services can do without one of its allocations. It does no I/O. */
import { isPrimaryTag } from "../../placement/targets/primaries.js";
import { type Instance, LEVEL } from "../health/health.js";
import type { StayReason } from "./stay-reason.js";

/** The instances of one allocation. A worker without services has none. */
type Instances = readonly Instance[];

export interface Sibling {
  allocationId: string;
  node: string;
  instances: Instances;
}

/** Returns the `own` instances for which another allocation cannot stand in, be it a sibling or the replacement. */
export function servedWorseBy(other: Instances, own: Instances): Instance[] {
  return own.filter((one) => levelIn(other, one, own) < one.level);
}

/** Returns a reason unless every sibling serves at least as well as the allocation, in each of its services. */
export function lackOfStandIns(own: Instances, siblings: readonly Sibling[]): StayReason | undefined {
  const all = siblings.map(({ instances }) => instances);
  const reasons = siblings.flatMap(({ allocationId, node, instances }) =>
    servedWorseBy(instances, own).map((one): StayReason => ({
      code: isServedBy(all, one, own) ? "too-few-serving" : "serves-alone",
      allocationId,
      node,
      service: one.service,
      check: counterpartIn(instances, one, own)?.check,
    })),
  );
  return reasons.find(({ code }) => code === "serves-alone") ?? reasons[0];
}

/**
 * Returns a reason if a tag marks the allocation as a primary. A tag that all siblings have too marks nothing, and a lost
 * one counts until a sibling has taken it over.
 */
export function primaryRole(own: Instances, siblings: readonly Instances[]): StayReason | undefined {
  for (const instance of own) {
    const { service, tags = [], lostTag } = instance;
    const countHolders = (tag: string) =>
      siblings.filter((sibling) => counterpartIn(sibling, instance, own)?.tags?.includes(tag)).length;
    const tag = tags.filter(isPrimaryTag).find((one) => countHolders(one) < siblings.length);
    if (tag !== undefined) return { code: "is-primary", service, tag };
    if (lostTag !== undefined && siblings.length > 0 && countHolders(lostTag) === 0)
      return { code: "is-primary", service, tag: lostTag };
  }
  return undefined;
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

function levelIn(sibling: Instances, instance: Instance, own: Instances): number {
  return counterpartIn(sibling, instance, own)?.level ?? LEVEL.critical;
}

/**
 * Returns the sibling's instance that serves in place of one of the `own` instances. Services whose names differ by
 * allocation cannot be paired, so the sibling needs as many of them, and its worst one counts.
 */
function counterpartIn(sibling: Instances, instance: Instance, own: Instances): Instance | undefined {
  const same = sibling.find(({ key }) => key === instance.key);
  if (same !== undefined || sibling.length < own.length) return same;
  const unpaired = sibling.filter(({ key }) => !own.some((one) => one.key === key));
  return unpaired.sort((a, b) => a.level - b.level)[0];
}
