/**
 * Defines the policy that applies if neither the cluster nor the request has one. It accepts any node whose key is not
 * rejected.
 */
import { JsonEvaluator } from "./evaluate/json-evaluator.js";
import {
  INTERNET_PRICE_TAG,
  PRICE_BY_RATIO_TAG,
  UNSET_PRICE_AS_HIGHEST_TAG,
  type FileV2,
} from "./file/policy-fields.js";
import { readPolicy } from "./file/policy-file.js";

const WITHOUT_PRICES: FileV2 = { version: 2, name: "default", mode: "permissive" };

/**
 * Half the price is worth about 10 ms. The scales are fixed, so that a third node cannot change this trade. Nodes are
 * tied, and so share the work, within about 2 ms, a tenth of the price, 0.04 of reputation or 7 queued events.
 */
const WITH_PRICES: FileV2 = {
  ...WITHOUT_PRICES,
  tags: [PRICE_BY_RATIO_TAG, UNSET_PRICE_AS_HIGHEST_TAG, INTERNET_PRICE_TAG],
  scoring: {
    latency_weight: 0.86,
    price_weight: 0.1,
    reputation_weight: 0.025,
    queue_weight: 0.015,
    ranges: {
      latency_ms: { best: 0, worst: 1_500 },
      price_per_gb: { best: 0.0001, worst: 10 },
      reputation: { best: 1, worst: 0 },
      queue_depth: { best: 0, worst: 100 },
    },
    decimals: 3,
  },
};

/** `hasPrices` is true if an operator has set the price of any candidate. */
export function defaultPolicy({ hasPrices }: { hasPrices: boolean }): JsonEvaluator {
  const read = readPolicy(Buffer.from(JSON.stringify(hasPrices ? WITH_PRICES : WITHOUT_PRICES)));
  if (!read.ok) throw new Error("the default policy is not valid");
  return new JsonEvaluator(read.file);
}
