/** What the sidecar does only because releases 0.1 and 0.2 ran on this node, or still run on its peers. */
import { rmSync } from "node:fs";
import { join } from "node:path";

/** Release 0.2 kept a cache of checked keys in the state directory, which nothing reads. */
export function removeObsoleteFiles(stateDir: string): void {
  rmSync(join(stateDir, "checked-keys"), { force: true });
}

/** Version 1 of link-history.json has this many values for each link: one day in steps of five minutes. */
const VERSION_1_HISTORY_STEPS = 288;

/**
 * Converts the link history that release 0.1 wrote to a ring buffer. That file lists each link's values oldest first,
 * and `endStep` is the step of the last one.
 */
export function convertVersion1History(
  endStep: number,
  links: readonly (readonly [string, Uint8Array])[],
): { steps: number[]; links: Map<string, Uint8Array> } {
  const steps = VERSION_1_HISTORY_STEPS;
  const first = (endStep + 1) % steps;
  const rotated = <T>(items: readonly T[]): T[] => {
    const end = items.length - (first * items.length) / steps;
    return [...items.slice(end), ...items.slice(0, end)];
  };
  return {
    steps: rotated(Array.from({ length: steps }, (_, i) => endStep - steps + 1 + i)),
    links: new Map(links.map(([key, values]) => [key, Uint8Array.from(rotated([...values]))])),
  };
}
