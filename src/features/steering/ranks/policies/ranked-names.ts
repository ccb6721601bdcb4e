/** Expands --nomad-policies, whose entries are names, or patterns such as `near-*` that match stored policies. */

/** Each policy costs the leader an evaluation of all nodes per round, and each client a key. */
const MAX_MATCHED_POLICIES = 16;

export const isPattern = (entry: string) => entry.endsWith("*");

export function matchesPattern(entry: string, name: string): boolean {
  return isPattern(entry) && name.startsWith(entry.slice(0, -1));
}

/**
 * Returns the policies to rank by, and a status for each pattern. The `written` policies come first, so that a new one
 * cannot displace one that jobs use.
 */
export function expandNames(entries: readonly string[], stored: readonly string[], written: readonly string[]) {
  const matched = stored
    .filter((name) => !entries.includes(name) && entries.some((entry) => matchesPattern(entry, name)))
    .sort((a, b) => Number(written.includes(b)) - Number(written.includes(a)));
  const surplus = matched.splice(MAX_MATCHED_POLICIES);
  const patterns = entries.filter(isPattern).map((policy) => {
    const first = surplus.find((name) => matchesPattern(policy, name));
    const problem =
      `The patterns in --nomad-policies can match at most ${MAX_MATCHED_POLICIES} policies, which leaves out ` +
      `${surplus.length}, such as ${first}. Remove unused ones with \`hypercore policy remove POLICY\`.`;
    return { policy, ...(first !== undefined && { problem }), warnings: [] };
  });
  return { names: [...entries.filter((entry) => !isPattern(entry)), ...matched.sort()], patterns };
}
