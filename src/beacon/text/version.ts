/** Compares the versions of Consul, Nomad and this program. */

/** Compares a version such as "1.16.3" or "1.11.1+ent" with a minimum such as "1.14" or "1.11.1". */
export function isVersionAtLeast(version: string, minimum: string): boolean {
  const numbers = version.split(".").map((part) => Number.parseInt(part, 10));
  const differences = minimum.split(".").map((part, index) => (numbers[index] ?? 0) - Number(part));
  return (differences.find((difference) => difference !== 0) ?? 0) >= 0;
}
