/**
 * Decodes the facts that a ledger of release 0.16 or earlier has only in its sentences. A leader of 0.16 also drops our
 * fields when it rewrites the ledger. The texts here are a stored format, so they never follow a rewording. Pure.
 */
import { omitUndefined } from "../../base/omit-undefined.js";

/** The sentence by which a leader of release 0.16 recognizes a hand-over. */
export const HAND_OVER_SENTENCE = "The placement leader stopped.";

const ALLOCATION =
  /^Allocation (?<shortId>\S+) of job (?:(?<namespace>[^/ ]+)\/)?(?<jobId>.+?), group (?<group>.+?)\.(?: (?<cause>(?:Its|Too) .+?)\.)?(?: |$)/;
const LANDING = / The replacement landed on (?<node>.+?)(?:, which has rank \d)?\.(?: |$)/;

export function decodeHandOver({ reason }: { reason: string }) {
  return reason === HAND_OVER_SENTENCE ? { isHandOver: true } : {};
}

/** A move off an ineligible node has no sentence. Up to release 0.15, it has no goal either. */
export function decodeMove({ rankReason, goal = "faulty" }: { rankReason?: string; goal?: string }) {
  return rankReason === undefined && goal === "faulty" ? { goal, isOffFaultyNode: true, wasIneligible: true } : {};
}

/** Up to release 0.14, the action of a move has neither its goal nor its job. */
export function decodeMoveAction({ reason, goal }: { reason: string; goal?: string }) {
  const { namespace = "default", jobId, group, cause } = (goal === undefined && ALLOCATION.exec(reason)?.groups) || {};
  const landedOn = LANDING.exec(reason)?.groups?.["node"];
  return omitUndefined({ namespace: jobId && namespace, jobId, group, cause, landedOn });
}

export function decodeRefusal({ reason }: { reason: string }) {
  return omitUndefined({ shortId: ALLOCATION.exec(reason)?.groups?.["shortId"] });
}
