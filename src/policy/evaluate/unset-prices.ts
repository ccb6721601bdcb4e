/** Handles a cluster in which only some nodes have a price, or in which a policy overlooks the prices that are set. */
import { INTERNET_PRICE_TAG } from "../file/policy-fields.js";
import type { Policy } from "../file/policy.js";
import { type Candidate, isScoredPriceUnset, scoredPrice } from "./candidate.js";
import type { PolicyInputs } from "./policy-inputs.js";

const MAX_NAMED_NODES = 3;

export function hasPrice(candidate: Candidate): boolean {
  return scoredPrice(candidate) !== undefined && !isScoredPriceUnset(candidate);
}

/** Returns the highest price that is set, if some candidate has none and a policy asks for this substitute. */
export function substitutePrice(candidates: readonly Candidate[], policies: readonly Policy[]): number | undefined {
  if (!policies.some(({ scoring }) => scoring.unsetPriceAsHighest) || !isPartlyPriced(candidates)) return undefined;
  return candidates.filter(hasPrice).reduce((highest, one) => Math.max(highest, scoredPrice(one) ?? 0), 0);
}

/** Returns a warning if the policy compares prices, and only some of the candidates have one. */
export function partlyPricedWarning(candidates: readonly Candidate[], policy: Policy | undefined): string | undefined {
  if (policy === undefined || !comparesPrices(policy) || !isPartlyPriced(candidates)) return undefined;
  const names = candidates
    .filter(isScoredPriceUnset)
    .map(({ node }) => node)
    .sort();
  const more = names.length > MAX_NAMED_NODES ? ` and ${names.length - MAX_NAMED_NODES} more` : "";
  return (
    `no price is set on ${names.slice(0, MAX_NAMED_NODES).join(", ")}${more}, so the policy has to assume one. ` +
    "If a node's traffic is free, give it a price of 0 (--beacon-price 0)."
  );
}

/** Returns a warning if the policy scores the base price, although some of the nodes list another for the internet. */
export function basePriceWarning(inputs: PolicyInputs, policy: Policy | undefined): string | undefined {
  if (!inputs.hasInternetPrices || inputs.traffic !== undefined) return undefined;
  if (policy?.version !== 2 || !comparesPrices(policy) || policy.scoring.internetPrice) return undefined;
  return `the policy compares base prices. To compare the prices of internet traffic instead, add the tag "${INTERNET_PRICE_TAG}".`;
}

function comparesPrices({ scoring }: Policy): boolean {
  return scoring.weights.price > 0 || scoring.prefer.includes("low_price");
}

function isPartlyPriced(candidates: readonly Candidate[]): boolean {
  return candidates.some(hasPrice) && candidates.some(isScoredPriceUnset);
}
