/** This code exists only because release 0.1 or 0.2 may have used this state directory, or may use it again. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { RELEASE_0_2_LINK_FAULTS } from "../beacon/earlier-releases.js";
import { MAX_FAULTS } from "../beacon/records/codecs/link-codec.js";
import type { PeerFault } from "../beacon/records/record.js";

/** Release 0.2 kept a cache of checked keys in the state directory, which nothing reads. */
export function removeObsoleteFiles(stateDir: string): void {
  rmSync(join(stateDir, "checked-keys"), { force: true });
}

/** Version 1 of link-history.json has this many values for each link: one day in steps of five minutes. */
const VERSION_1_HISTORY_STEPS = 288;

/**
 * Converts the link history that release 0.1 wrote to a ring buffer. That file lists each link's values oldest first,
 * one for each 5-minute step, and `endStep` is the number of the last step.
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

/** Returns the faults of an observations.json from release 0.2, which stored them in each peer's row. */
export function readRelease02Faults(rows: readonly { peer: string }[]): { peer: string; fault: unknown }[] {
  return rows.flatMap(({ peer, ...row }) =>
    "faults" in row && Array.isArray(row.faults) ? row.faults.map((fault: unknown) => ({ peer, fault })) : [],
  );
}

/**
 * Returns the rows of observations.json with each peer's faults added to its row, because release 0.2 reads them there.
 * Kinds of faults that release 0.2 does not know are left out.
 */
export function addRelease02Faults(rows: readonly { peer: string }[], faults: readonly PeerFault[]): object[] {
  const known = faults.filter(({ fault }) => RELEASE_0_2_LINK_FAULTS.some((what) => what === fault.what));
  return rows.map((row) => {
    const own = known.filter(({ peer }) => peer === row.peer).map(({ fault }) => fault);
    return own.length === 0 ? row : { ...row, faults: own.slice(0, MAX_FAULTS) };
  });
}
