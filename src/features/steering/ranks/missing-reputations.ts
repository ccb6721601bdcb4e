/**
 * Lets a node without a reputation count like a typical one, because a new node needs minutes to get its own. Only
 * ranks do this: a decision's scores are signed and replayed, and a rule on the reputation still applies. It is pure.
 */
import { median } from "../../../beacon/quality/statistics.js";
import { PPM } from "../../../base/fields.js";
import type { ScoreTermResult } from "../../../policy/evaluate/evaluator.js";
import type { Policy } from "../../../policy/file/policy.js";

/** If the reputation has a larger share of the weights, the policy's owner wants to wait for it. */
const MAX_FILLED_SHARE = 0.15;

interface Scored {
  terms: readonly ScoreTermResult[];
  scorePpm: number;
}

const isReputation = ({ term }: ScoreTermResult) => term.name === "reputation";

/** Returns the nodes in the same order. A missing reputation is replaced with the median of the others. */
export function fillInReputations(nodes: readonly Scored[], policy: Policy | undefined): readonly Scored[] {
  const known = nodes.flatMap(({ terms }) => terms.filter((one) => isReputation(one) && one.value !== undefined));
  const medianScore = median(known.map(({ score }) => score));
  const typical = known.find(({ score }) => score === medianScore);
  if (typical === undefined || policy === undefined) return nodes;
  const { weight } = typical.term;
  const weighted = (nodes[0]?.terms ?? []).filter(({ term }) => term.name !== "dependability");
  const totalWeight = weighted.reduce((sum, { term }) => sum + term.weight, 0);
  if (weight > MAX_FILLED_SHARE * totalWeight) return nodes;
  const ppmPerScore = (PPM * weight) / (policy.scoring.mean ? totalWeight : 1);
  return nodes.map((node) => {
    const own = node.terms.find(isReputation);
    if (own === undefined || own.value !== undefined) return node;
    return {
      terms: node.terms.map((one) => (one === own ? typical : one)),
      scorePpm: node.scorePpm + Math.round((typical.score - own.score) * ppmPerScore),
    };
  });
}
