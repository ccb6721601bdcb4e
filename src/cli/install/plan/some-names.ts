/** Shortens the lists in the texts of `hypercore install`, which can name a thousand clients. */
import { listText } from "../../../base/text/figure-text.js";

const MAX_NAMES = 5;

export function someNames(names: readonly string[]): string {
  if (names.length <= MAX_NAMES + 1) return listText(names);
  return listText([...names.slice(0, MAX_NAMES), `${names.length - MAX_NAMES} more`]);
}

/** Returns each reason once, with the names that have it. */
export function byReason(entries: readonly { name: string; reason: string }[]): [reason: string, names: string][] {
  const names = new Map<string, string[]>();
  for (const { name, reason } of entries) names.set(reason, [...(names.get(reason) ?? []), name]);
  return [...names].map(([reason, all]) => [reason, someNames(all)]);
}
