/** Has the blocks that `policy render` printed up to release 0.12. Users' jobs still have them. */
import { sideAttribute } from "../../src/features/steering/ranks/rank.js";

/** Returns the spread that `--spread` added to the affinities of `rankAffinities`. */
export function evenSideSpread(policy: string) {
  return { Attribute: sideAttribute(policy), Weight: 100 };
}
