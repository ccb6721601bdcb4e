/** Turns what the registries say into places in the cluster. It does no I/O. */
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { locateInstance, selectedInstances, type TargetContext } from "../../../policy/evaluate/target-ends.js";
import { isDnsName, parseSelector } from "../../../policy/file/service-selector.js";
import { dnsProblemText, dnsWarningTexts } from "./dns-wording.js";
import type { Instance, Instances } from "./instance.js";
import type { Place, Target } from "./target.js";
import { atMeasuredSite, isBeingLocated, measuredWarnings, unlocatedText } from "./ways/measured.js";
import { problemText, warningTexts } from "./wording.js";

export type LocateContext = Omit<TargetContext, "services">;

export function locateTargets(found: Instances, context: LocateContext): Target[] {
  return [...found].map(([selector, instances]) => {
    const selected = selectedInstances(selector, found);
    const places = selected.map((instance) => placeOf(selector, instance, context));
    const isLocated = places.some(({ host, standIns }) => host !== undefined || standIns.length > 0);
    if (isDnsName(selector))
      return isLocated
        ? { selector, places, warnings: dnsWarningTexts(selector, selected, context) }
        : { selector, places, warnings: [], problem: dnsProblemText(selector, selected, context) };
    const target = { selector, places, warnings: warningTexts({ selector, places }, selected) };
    const { service } = parseSelector(selector);
    if (isLocated)
      return {
        ...target,
        warnings: [...target.warnings, ...measuredWarnings(service, { all: instances, selected }, context)],
      };
    const unlabelled = selected.filter(({ zone }) => zone === undefined);
    const problem =
      unlabelled.length > 0 ? unlocatedText(service, unlabelled, context) : problemText(target, instances, context);
    return { problem, ...target, ...(selected.some(isBeingLocated) && { isBeingLocated: true }) };
  });
}

function placeOf(selector: string, instance: Instance, context: LocateContext): Place {
  const { node, address } = instance;
  const measured = atMeasuredSite(instance);
  const { host, zone, standIns } = locateInstance(selector, measured ?? instance, context);
  const how = measured ? "measured" : host === undefined ? sourceOfZone(selector, instance) : "sidecar";
  return {
    node,
    how,
    standIns,
    ...omitUndefined({ host: host?.name, address, zone, isZoneUncertain: measured?.isZoneUncertain }),
  };
}

function sourceOfZone(selector: string, { zone }: Instance): Place["how"] {
  if (zone === undefined) return "unknown";
  if (isDnsName(selector)) return "subnet";
  return parseSelector(selector).namespace === undefined ? "label" : "datacenter";
}
