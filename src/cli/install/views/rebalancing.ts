/** Words what --rebalance means for a cluster, in the plan of `hypercore install`. */
import { NEVER_MARKED_SERVICES } from "../../../agents/consul/marks.js";
import { NOMAD_SINCE } from "../../../agents/nomad/admin/versions.js";
import { listText } from "../../../base/text/figure-text.js";
import type { Plan } from "../plan/plan.js";
import { namespacesToRebalance } from "../plan/rights.js";

export function rebalancingAccessLines({ survey, choices, selection, hasPlanCapability }: Plan): (string | false)[] {
  const { granted, withheld } = namespacesToRebalance(selection);
  const added = granted.filter((name) => name !== survey.namespace && !choices.followNamespaces.includes(name));
  const place =
    (added.includes("*") ? "all namespaces" : listText(added)) +
    (withheld.length > 0 ? ` except ${listText(withheld)}` : "");
  return [
    survey.nomadHasAcls &&
      added.length > 0 &&
      `For --rebalance, the controllers can stop or restart any allocation in ${place}. ` +
        (hasPlanCapability
          ? "They can plan jobs there, but not submit them."
          : `They can also run or stop any job there, because a plan needs submit-job before Nomad ${NOMAD_SINCE.planJobPermission}.`),
    survey.consulHasAcls &&
      selection.include.length > 0 &&
      `To take an instance out of rotation before its stop, they can write any Consul service in ${survey.datacenter} ` +
        `except ${listText([...NEVER_MARKED_SERVICES])}.`,
  ];
}
