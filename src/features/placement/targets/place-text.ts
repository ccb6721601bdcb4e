/** Says in a sentence where a target is, and how IBRL knows. */
import { selectorName } from "../../../policy/file/service-selector.js";
import type { Place, Target } from "./target.js";

const MAX_SHOWN_PLACES = 3;

/** Leaves out the targets that have a problem, which says more than their places. */
export function placeTexts(targets: readonly Target[] = []): string[] {
  return targets.flatMap(({ selector, places, problem }) => {
    const shown = places.slice(0, MAX_SHOWN_PLACES).map(placeText);
    if (places.length > shown.length) shown.push(`and on ${places.length - shown.length} more`);
    return problem === undefined ? `${selectorName(selector)} is ${shown.join("; ")}.` : [];
  });
}

export function placeText({ node, host = node, address, zone, how, standIns }: Place): string {
  const onHost = address === undefined || address === host ? `on ${host}` : `on ${host} (${address})`;
  switch (how) {
    case "sidecar":
      return zone === undefined ? onHost : `${onHost}, in ${zone}`;
    case "label":
      return `${onHost}, in ${zone} by its label`;
    case "datacenter":
      return `in the Nomad datacenter ${zone}`;
    case "subnet":
      return `at ${address}, in ${zone} by its subnet`;
    case "measured":
      return `${onHost}, nearest to ${zone ?? standIns.join(", ")} by measurement`;
    case "unknown":
      return `${onHost}, in an unknown zone`;
  }
}
