/** Words the rows of a ranking, for `policy rank` and the web UI. */
import type { Decision, RankedNode } from "../decide.js";
import { lacksText } from "./why.js";

/** Tied nodes share a place such as `=1`. By default, `why` says what the node lacks to be first. */
export function rankingRows(decision: Decision, whyOf?: (ranked: RankedNode) => string) {
  const all = decision.all();
  const shared = new Set(all.flatMap(({ place, sharedPlace }) => (place === sharedPlace ? [] : [sharedPlace])));
  return [
    ...all.map((ranked) => {
      const { place, sharedPlace, node, status, scorePpm } = ranked;
      return {
        place: place === undefined ? undefined : `${shared.has(sharedPlace) ? "=" : ""}${sharedPlace}`,
        node,
        status,
        score: status === "excluded" ? undefined : (scorePpm / 1_000_000).toFixed(3),
        why: whyOf?.(ranked) ?? lacksText(decision, node, all[0]?.node),
      };
    }),
    ...(decision.request.leftOut ?? []).map(({ node, reason }) => ({ node, status: "left out", why: reason })),
  ];
}
