// Decides which long suites run side by side, and which failures are repeated.

const LANES = 2;
/** A suite ran under pressure if, in its worst minute, some process waited for a CPU for this share of the time. */
const PRESSURE_RATIO = 0.25;

/**
 * Runs the suites, and stops starting new ones once one is interrupted.
 *
 * @param run Takes a suite and whether it runs alone. Resolves with its run as in record.mjs, or with undefined if it
 *   was interrupted.
 * @param minutesLeft A suite is left out unless its stated minutes fit into what this returns.
 * @param repeats False if a failure under pressure is final.
 */
export async function runSuites(suites, { run, minutesLeft, repeats }) {
  const toRepeat = [];
  let isInterrupted = false;

  const attempt = async (suite, isAlone) => {
    if (isInterrupted || suite.minutes > minutesLeft()) return undefined;
    const result = await run(suite, isAlone);
    isInterrupted ||= result === undefined;
    return result;
  };
  const firstAttempt = async (suite, isAlone) => {
    const result = await attempt(suite, isAlone);
    if (repeats && result?.passed === false && result.pressure?.peakRatio >= PRESSURE_RATIO) toRepeat.push(suite);
  };

  const queue = suites.filter(({ alone }) => !alone);
  const runLane = async () => {
    for (let suite = queue.shift(); suite !== undefined; suite = queue.shift())
      await firstAttempt(suite, suites.length === 1);
  };
  await Promise.all(Array.from({ length: LANES }, runLane));
  for (const suite of suites.filter(({ alone }) => alone)) await firstAttempt(suite, true);
  for (const suite of toRepeat) await attempt(suite, true);
}

/**
 * Puts the longest suites first, so that no lane is left with one at the end. Simulations come last, because they use
 * a whole core, which a lab in the other lane would report as a network fault.
 */
export function inOrderOfStart(suites) {
  return suites.toSorted((a, b) => Number(a.isBusy ?? false) - Number(b.isBusy ?? false) || b.minutes - a.minutes);
}

/** Returns how long the suites take by their stated minutes, if none fails. */
export function plannedMinutes(suites) {
  const lanes = Array.from({ length: LANES }, () => 0);
  for (const { minutes } of suites.filter(({ alone }) => !alone)) lanes[lanes.indexOf(Math.min(...lanes))] += minutes;
  return suites.filter(({ alone }) => alone).reduce((sum, { minutes }) => sum + minutes, Math.max(...lanes));
}
