/** The binomial tail, by which counts of lost probes are told from chance. Pure. */

/** The probability of `hits` or more in so many independent trials, each a hit with `probability`. */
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
