/** Turns what the registries say into places in the cluster. It does no I/O. */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { locateInstance, selectedInstances, type TargetContext } from "../../../policy/evaluate/target-ends.js";
import { isDnsName, parseSelector } from "../../../policy/file/service-selector.js";
import { dnsProblemText, dnsWarningTexts } from "./dns-wording.js";
import type { Instance, Instances } from "./instance.js";
import { meansOneHost } from "./primaries.js";
import type { Place, Target } from "./target.js";
import { atMeasuredSite, isBeingLocated, measuredWarnings, unlocatedText } from "./ways/measured.js";
import { type Located, problemText, warningTexts } from "./wording.js";

export interface LocateContext extends Omit<TargetContext, "services"> {
  /** Says whether a selector's target belongs on one host. By default, the service's tag decides. */
  isForOneHost?: (selector: string) => boolean;
}

export function locateTargets(found: Instances, context: LocateContext): Target[] {
  return [...found].map(([selector, all]) => {
    const selected = selectedInstances(selector, found);
    const target = { selector, places: selected.map((instance) => placeOf(selector, instance, context)) };
    return isDnsName(selector)
      ? dnsTarget(target, selected, context)
      : serviceTarget(target, { all, selected }, context);
  });
}

function dnsTarget(target: Located, answer: readonly Instance[], context: LocateContext): Target {
  return target.places.some(isUsable)
    ? { ...target, warnings: dnsWarningTexts(target.selector, answer, context) }
    : { ...target, warnings: [], problem: dnsProblemText(target.selector, answer, context) };
}

function serviceTarget(
  target: Located,
  instances: Record<"all" | "selected", readonly Instance[]>,
  context: LocateContext,
): Target {
  const { all, selected } = instances;
  const { service } = parseSelector(target.selector);
  const { isForOneHost = meansOneHost } = context;
  const warnings = warningTexts(target, selected, isForOneHost(target.selector));
  if (target.places.some(isUsable))
    return { ...target, warnings: [...warnings, ...measuredWarnings(service, instances, context)] };
  const unlabelled = selected.filter(({ zone }) => zone === undefined);
  const problem =
    unlabelled.length > 0 ? unlocatedText(service, unlabelled, context) : problemText(target, all, context);
  // An unknown address can be the cause, and the status of frozen ranks shows only the problem.
  return {
    ...target,
    warnings: [],
    problem: [...warnings, problem].join(" "),
    ...(selected.some(isBeingLocated) && { isBeingLocated: true }),
  };
}

function isUsable({ host, standIns }: Place): boolean {
  return host !== undefined || standIns.length > 0;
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
