/** Shortens the lists in the texts of `hypercore install`, which can name a thousand clients. */
import { someNames } from "../../../base/text/figure-text.js";

/** Returns each reason once, with the names that have it. */
export function byReason(entries: readonly { name: string; reason: string }[]): [reason: string, names: string][] {
  const names = new Map<string, string[]>();
  for (const { name, reason } of entries) names.getOrInsert(reason, []).push(name);
  return [...names].map(([reason, all]) => [reason, someNames(all)]);
}
