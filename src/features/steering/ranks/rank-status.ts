/** The leader publishes in its lock how each policy's ranks fare, so the status ends with its leadership. */
import * as json from "../../../base/json/json-fields.js";
import { targetField } from "../../placement/targets/target.js";
import { matchesPattern } from "./policies/ranked-names.js";

export type RankStatus = ReturnType<typeof rankStatus.read>;
const rankStatus = json.object({
  /** A policy's name, or a pattern of --nomad-policies. */
  policy: json.stringOrEmpty,
  /** Set if --nomad-policies has both the policy's name and a pattern that matches it. */
  isAlsoListed: json.lenient(json.boolean),
  /** The status is about the policy with this SHA-256. */
  hash: json.lenient(json.string),
  /** Nomad has yet to show this many clients' first rank by that version of the policy. */
  pendingClients: json.lenient(json.number),
  /** The policy has selectors, and this says whether a client matches them. */
  hasMatch: json.lenient(json.boolean),
  /** These clients have rank 5, because that job's allocations fail to start there. */
  failingClients: json.lenient(json.array(json.object({ id: json.text, jobId: json.text }))),
  /** The places of the policy's targets. */
  targets: json.lenient(json.validItems(targetField)),
  /** True if the clients that take work show both sides. */
  hasBothSides: json.lenient(json.boolean),
  /** The leader cannot keep the ranks up to date, for this reason. */
  problem: json.lenient(json.string),
  /** True if that reason is a second primary. */
  hasSecondPrimary: json.lenient(json.boolean),
  /** True if that reason is that stuck jobs hold every client. */
  isHeld: json.lenient(json.boolean),
  /** Each sentence names something that makes the ranks less useful. */
  warnings: json.mapped(json.lenient(json.validItems(json.string)), (warnings): readonly string[] => warnings ?? []),
});

/** Returns undefined if the leader does not rank by the policy, and reports no problem with a pattern for it. */
export function parseRankStatus(lockValue: Uint8Array, name: string): RankStatus | undefined {
  return findRankStatus(parseRankStatuses(lockValue), name);
}

export function findRankStatus(all: readonly RankStatus[], name: string): RankStatus | undefined {
  return (
    all.find(({ policy }) => policy === name) ??
    all.find(({ policy, problem }) => problem !== undefined && matchesPattern(policy, name))
  );
}

/** Returns the policies that the leader's --nomad-policies has by name. */
export function parseListedNames(lockValue: Uint8Array): string[] {
  const all = parseRankStatuses(lockValue);
  const isMatched = (name: string) => all.some(({ policy }) => matchesPattern(policy, name));
  return all.filter(({ policy, isAlsoListed }) => isAlsoListed ?? !isMatched(policy)).map(({ policy }) => policy);
}

/** The lock is not signed, and can hold anything. */
export function parseRankStatuses(lockValue: Uint8Array): RankStatus[] {
  return json.parse(lockValue, json.property("ranks", json.validItems(rankStatus))) ?? [];
}
