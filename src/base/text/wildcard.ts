/** Matches names against patterns in which `*` stands for any text, as Nomad does for datacenters and namespaces. */

export function matchesWildcard(pattern: string, name: string): boolean {
  const [first = "", ...middle] = pattern.split("*");
  const last = middle.pop();
  if (last === undefined || !name.startsWith(first)) return pattern === name;
  let rest = name.slice(first.length);
  for (const part of middle) {
    if (!rest.includes(part)) return false;
    rest = rest.slice(rest.indexOf(part) + part.length);
  }
  return rest.endsWith(last);
}
