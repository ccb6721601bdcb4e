/** Compares the versions of Consul, Nomad and this program. */

/** Compares a version such as "1.16.3" or "1.11.1+ent" with a minimum such as "1.14" or "1.11.1". */
export function isVersionAtLeast(version: string, minimum: string): boolean {
  const numbers = version.split(".").map((part) => Number.parseInt(part, 10));
  const differences = minimum.split(".").map((part, index) => (numbers[index] ?? 0) - Number(part));
  return (differences.find((difference) => difference !== 0) ?? 0) >= 0;
}

/** Compares two versions of this program. A prerelease such as "1.0.0-rc.2" is older than its release. */
export function isOlderRelease(release: string, other: string): boolean {
  const partsOf = (version: string) => /^([\d.]+)(?:-([^+]+))?/.exec(version) ?? [];
  const [, numbers = "0", prerelease] = partsOf(release);
  const [, otherNumbers = "0", otherPrerelease] = partsOf(other);
  if (numbers !== otherNumbers) return !isVersionAtLeast(numbers, otherNumbers);
  if (prerelease === undefined) return false;
  return otherPrerelease === undefined || prerelease.localeCompare(otherPrerelease, "en", { numeric: true }) < 0;
}
