/**
 * Locates an instance by the sidecars' handshakes with its host's Consul agent, and says what to do if that fails. Only
 * the leader has these measurements (features/steering/hosts/).
 */
import { groupByKey } from "../../../../base/group-by.js";
import { timeText } from "../../../../base/text/figure-text.js";
import { type TargetContext, zoneOf } from "../../../../policy/evaluate/target-ends.js";
import type { Instance, Measurement } from "../instance.js";
import { listOf } from "../wording.js";

export const MAX_HOSTS_PER_SERVICE = 8;
/** A host that is farther from every site is probably in a zone without clients. */
const FAR_RTT_US = 2_000;

/** A label wins over the measurement. */
function measurementOf({ zone, measurement }: Instance): Measurement | undefined {
  return zone === undefined ? measurement : undefined;
}

/** Returns the instance as one of its nearest site, or undefined if it is not located in this way. */
export function atMeasuredSite(instance: Instance): Instance | undefined {
  const found = measurementOf(instance);
  if (found?.state !== "located") return undefined;
  return { ...instance, zone: found.zone, standIns: found.nodes, isZoneUncertain: !found.isClear };
}

export function isBeingLocated(instance: Instance): boolean {
  return measurementOf(instance)?.state === "locating";
}

/** Takes instances of one service that have no sidecar, no label and no measured site. */
export function unlocatedText(service: string, instances: readonly Instance[], context: TargetContext): string {
  const hosts = `${listOf(instances.map(({ node }) => node))} (service "${service}")`;
  if (instances.some(isBeingLocated)) return `The sidecars are measuring the distance to ${hosts}.`;
  const [found] = instances.flatMap((one) => measurementOf(one) ?? []);
  // The valid labels would lack the host's own zone, and a wrong one would outlast the outage.
  if (found?.state === "failed" && found.reason === "site-gone")
    return `Cannot locate ${hosts} while the nearest sidecars are down.`;
  const advice =
    found === undefined
      ? 'Add `meta { zone = "ZONE" }` to the service\'s registration. If the host has a Consul agent, the placement leader can locate it without a label.'
      : labelAdvice(instances);
  return `Cannot locate ${hosts}: ${reasonText(found)}. ${advice} ${validLabelsText(context)}`;
}

function reasonText(found: Measurement | undefined): string {
  if (found === undefined) return "there is neither a sidecar nor a zone label";
  if (found.state !== "failed" || found.reason === "too-many") return "there are too many hosts to measure";
  const where = found.zone === undefined ? "" : ` in ${listOf([found.zone])}`;
  return found.reason === "unreached"
    ? `the sidecars${where} get no answer from the Consul agent's gossip port (TCP 8301 by default)`
    : `no sidecar${where} measures the distance (see docs/how-to/watch-database-hosts.md)`;
}

function labelAdvice(instances: readonly Instance[]): string {
  const hosts = listOf(instances.map(({ node }) => node));
  return `Add \`node_meta { zone = "ZONE" }\` to Consul's configuration on ${hosts}, and run \`consul reload\` there.`;
}

/** A label that several sites share would select the largest of them, wherever the host is. */
function validLabelsText(context: TargetContext): string {
  const sites = [...groupByKey(context.nodes, ({ name }) => context.sites?.of(name))];
  const isShared = (zone: string) =>
    sites.filter(([site, nodes]) => site?.zone === zone && nodes.length > 1).length > 1;
  const zones = [...new Set(context.nodes.flatMap((view) => zoneOf(view, context) ?? []))];
  const [valid, shared] = [listOf(zones.filter((zone) => !isShared(zone))), listOf(zones.filter(isShared))];
  if (zones.length === 0) return "Replace ZONE with the zone label or the Nomad datacenter of the nearest clients.";
  return [
    valid && `Valid zones: ${valid}.`,
    shared && `The clients in ${shared} are far apart, so give them the node meta "zone" first.`,
  ]
    .join(" ")
    .trim();
}

/** Takes a target that is located. A replica that is not would freeze the ranks after a failover. */
export function measuredWarnings(
  service: string,
  { all, selected }: Record<"all" | "selected", readonly Instance[]>,
  context: TargetContext,
): string[] {
  const unlocated = all.filter((one) => one.unusable !== "critical" && measurementOf(one)?.state === "failed");
  const unlisted = new Set(all.filter(({ measurement }) => measurement?.state === "unlisted").map(({ node }) => node));
  return [
    ...new Set(selected.flatMap((one) => doubtText(one, context) ?? [])),
    ...(unlocated.length === 0 ? [] : [unlocatedText(service, unlocated, context)]),
    ...(unlisted.size === 0
      ? []
      : [
          `The service "${service}" has too many hosts without a sidecar. IBRL does not monitor ${unlisted.size} of them.`,
        ]),
  ];
}

function doubtText(instance: Instance, context: TargetContext): string | undefined {
  const found = measurementOf(instance);
  if (found?.state !== "located") return undefined;
  if (found.rttUs > FAR_RTT_US)
    return (
      `${instance.node} is about ${timeText(found.rttUs)} from the nearest sidecars, so it may be in a zone without clients. ` +
      "Prices and max_latency_ms do not include that distance."
    );
  const hasOtherZone = context.nodes.some((view) => (zoneOf(view, context) ?? found.zone) !== found.zone);
  if (found.isClear || !hasOtherZone) return undefined;
  return (
    `No zone is clearly the nearest to ${instance.node} yet. If this persists, give the host a zone label. ` +
    `${labelAdvice([instance])} ${validLabelsText(context)}`
  );
}
