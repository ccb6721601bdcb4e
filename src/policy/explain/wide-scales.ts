/** Finds the score terms whose fixed scale is so wide that their weight can hardly affect a ranking. */
import { PPM } from "../../base/fields.js";
import { valueText } from "../wording.js";
import type { Policy } from "../file/policy.js";
import { PRICE_BY_RATIO_TAG } from "../file/policy-fields.js";
import type { PolicyProblem } from "../file/read-fields.js";
import { CANDIDATE_VALUES, SCORE_TERMS, TERM_NAMES, type TermName } from "../file/values.js";

/** The author of a weight expects at least these differences to count. They are in the units of the signed records. */
const CLEAR_DIFFERENCES: Readonly<Record<TermName, number>> = {
  latency: 20_000,
  price: 10_000,
  reputation: 200_000,
  queue: 20,
  jitter: 10_000,
  loss: 10_000,
  link: 5_000,
  spread: 1,
  bandwidth: 500_000,
};
/** If a clear difference spans more of the scale than this, a tie comes from a small weight, which is intended. */
const MAX_SHARE_OF_SCALE = 0.05;

export function findWideScales({ version, scoring }: Policy): PolicyProblem[] {
  const { weights, ranges, mean, priceByRatio, equalWithinPpm } = scoring;
  const totalWeight = mean ? Object.values(weights).reduce((sum, weight) => sum + weight, 0) : 1;
  return TERM_NAMES.flatMap((term) => {
    const range = ranges[term];
    if (range === undefined || weights[term] === 0 || (term === "price" && priceByRatio)) return [];
    const share = CLEAR_DIFFERENCES[term] / Math.abs(range.worst - range.best);
    if (share > MAX_SHARE_OF_SCALE || (share * weights[term] * PPM) / totalWeight >= equalWithinPpm) return [];
    const text = (value: number) => valueText(value, CANDIDATE_VALUES[SCORE_TERMS[term].of].unit);
    const narrow = `Narrow scoring.ranges.${SCORE_TERMS[term].range}`;
    const advice = term === "price" ? `Add "tags": ["${PRICE_BY_RATIO_TAG}"]` : narrow;
    return {
      path: `scoring.${term}_weight`,
      message:
        `has almost no effect. On a scale from ${text(range.best)} to ${text(range.worst)}, a difference of ` +
        `${text(CLEAR_DIFFERENCES[term])} is a tie. ${advice}${version === 1 ? ", which needs version 2" : ""}`,
    };
  });
}
