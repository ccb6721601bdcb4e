/** Computes the binomial tail, which tells whether a number of lost probes can be due to chance. Pure. */

/** Returns the probability of at least `hits` successes in `trials` independent trials with the given `probability`. */
export function binomialTail(hits: number, trials: number, probability: number): number {
  if (hits <= 0 || probability >= 1) return 1;
  if (hits > trials || probability <= 0) return 0;
  // The terms are kept as logarithms, because the first ones underflow with thousands of trials.
  const logOdds = Math.log(probability / (1 - probability));
  let logTerm = trials * Math.log1p(-probability);
  let fewer = 0;
  for (let count = 0; count < hits; count += 1) {
    fewer += Math.exp(logTerm);
    logTerm += Math.log((trials - count) / (count + 1)) + logOdds;
  }
  return Math.max(0, 1 - fewer);
}
