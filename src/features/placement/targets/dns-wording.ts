/** Says what is wrong with a target that is a DNS name. */
import { type TargetContext, zoneOf } from "../../../policy/evaluate/target-ends.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import { parseSubnets } from "../../../policy/file/subnets.js";
import type { Instance } from "./instance.js";
import { listOf, validZonesText } from "./wording.js";

const DNS_ERRORS: Readonly<Record<string, string>> = {
  ENOTFOUND: "the name does not exist",
  ENODATA: "the name has no address in the IP version that the subnets use",
  ETIMEOUT: "the DNS server does not answer",
  ECONNREFUSED: "the DNS server cannot be reached",
};
const FIX_SUBNETS = "To correct --subnets, repeat `hypercore policy put ...` with --force.";

export function dnsProblemText(selector: string, [instance]: readonly Instance[], context: TargetContext): string {
  const { service: host } = parseSelector(selector);
  if (instance === undefined)
    return `The placement leader has not resolved ${host} yet. It resolves a name only if the policy is stored and matches --nomad-policies.`;
  const { dnsError, address, zone } = instance;
  if (dnsError !== undefined)
    return `Cannot resolve ${host}: ${DNS_ERRORS[dnsError] ?? "the query failed"} (${dnsError}).`;
  return zone === undefined
    ? `${host} is at ${address}, which is in none of the policy's subnets. ${FIX_SUBNETS}`
    : `${host} is at ${address}, in ${zone}, but no client there has a running sidecar. ${validZonesText(context)}`;
}

export function dnsWarningTexts(selector: string, instances: readonly Instance[], context: TargetContext): string[] {
  const { service: host, subnets = [] } = parseSelector(selector);
  const current = instances.flatMap(({ zone }) => zone ?? []);
  const known = new Set(context.nodes.map((view) => zoneOf(view, context)));
  const unknown = parseSubnets(subnets).flatMap(({ zone }) => (known.has(zone) ? [] : zone));
  const warnings = [];
  if (current.length > 1)
    warnings.push(
      `${host} has addresses in several zones (${listOf(current)}), so IBRL treats all of these zones as close ` +
        "to the target. If the name belongs to a proxy or a load balancer, " +
        "use the database's own endpoint instead.",
    );
  if (unknown.length > 0)
    warnings.push(
      `No client is in ${listOf(unknown)}, so jobs cannot run near ${host} if it moves ` +
        `there. ${validZonesText(context)}`,
    );
  return warnings;
}
