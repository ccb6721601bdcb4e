/** Returns the groups in the order of their first items. No group is empty. */
export function groupBy<T>(items: readonly T[], keyOf: (item: T) => unknown): [T, ...T[]][] {
  return [...groupByKey(items, keyOf).values()];
}

/** `Map.groupBy`, whose type does not say that no group is empty. */
export function groupByKey<T, K>(items: readonly T[], keyOf: (item: T) => K): Map<K, [T, ...T[]]> {
  return Map.groupBy(items, keyOf) as Map<K, [T, ...T[]]>;
}
