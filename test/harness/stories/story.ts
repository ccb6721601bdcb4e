/**
 * Defines a story, which says what happens to a simulated cluster. It has up to four phases: the faults begin, one of
 * them gets worse, all sidecars restart, and everything is repaired. Times are seconds since the sidecars started.
 */
import { hostName } from "../simulated-network.js";
import { FAULT_KINDS, type FaultKindName } from "./fault-kinds.js";
import type { Lie } from "./lies.js";

export type Place =
  | { scope: "host" | "link"; hosts: readonly number[] }
  /** The fault lies between the first zone or rack and the others. */
  | { scope: "boundary" }
  | { scope: "cluster" }
  /** The fault lies between all hosts but the first `servers`. With none, the servers have no sidecars. */
  | { scope: "clients"; servers: number };

export interface Fault {
  kind: FaultKindName;
  place: Place;
  size: number;
  startS: number;
  /** The fault grows to its size for this long, and fades for as long when it is repaired. */
  rampS?: number;
  /** The fault jumps to this size in the second phase. */
  worseSize?: number;
}

export interface HostEvent {
  /** In a `blip`, the host loses its network once for BLIP_S. That is noise, so the host counts as healthy. */
  what: "join" | "leave" | "blip";
  host: number;
  atS: number;
}

export interface Story {
  seed: number;
  size: number;
  /** The hosts are dealt in turn to this many zones or racks. */
  groups?: { label: "zone" | "rack"; count: number };
  /** The sidecars begin with the link history of this many hours. */
  pastHours?: number;
  /** All links always lose this much. */
  backgroundLossRatio?: number;
  firstRotationS?: number;
  faults: readonly Fault[];
  events?: readonly HostEvent[];
  /** This host signs lies from `startS` until the repair. */
  liar?: { host: number; startS: number; lies: readonly Lie[] };
  /** In the rolling restart, each sidecar is down for this long. */
  restart?: { downS: number; isCrash: boolean };
  /** If set, the story ends before the repair. */
  isUnrepaired?: true;
}

export const BLIP_S = 5;

/** Returns the zone or rack of a host, counted from 0. */
export function groupOf({ groups }: Pick<Story, "groups">, host: number): number {
  return (host - 1) % (groups?.count ?? 1);
}

/** Returns the number of the host that has this fault, or undefined if the fault is elsewhere. */
export function faultyHostOf({ place }: Fault): number | undefined {
  return place.scope === "host" ? place.hosts[0] : undefined;
}

export function isWide({ place }: Fault): boolean {
  return !("hosts" in place);
}

export function placeText(place: Place): string {
  if (place.scope === "cluster") return "the whole network";
  if (place.scope === "clients") return `the network among all but ${place.servers} nodes`;
  if (place.scope === "boundary") return "the uplink of the first group";
  return (place.scope === "link" ? "the link " : "") + place.hosts.map(hostName).join(" to ");
}

export function storyText(story: Story): string {
  const { seed, size, groups, pastHours, backgroundLossRatio, faults, events = [], liar, restart } = story;
  const setting = [
    `${size} nodes${groups ? ` in ${groups.count} ${groups.label}s` : ""}`,
    pastHours ? `${pastHours} h of history` : "no history",
    backgroundLossRatio && `background that ${FAULT_KINDS.loss.text(backgroundLossRatio)}`,
    story.firstRotationS && `peers rotate at ${story.firstRotationS} s`,
  ];
  const beginnings = [
    ...faults.map(({ kind, place, size: faultSize, startS, rampS }) => ({
      atS: startS,
      text: `${placeText(place)} ${FAULT_KINDS[kind].text(faultSize)}${rampS ? `, on a ramp of ${rampS} s` : ""}`,
    })),
    ...events.map(({ what, host, atS }) => ({ atS, text: `${hostName(host)} ${what}s` })),
    ...(liar ? [{ atS: liar.startS, text: `${hostName(liar.host)} lies: ${liar.lies.join(", ")}` }] : []),
  ];
  return [
    `Seed ${seed}: ${setting.filter(Boolean).join(", ")}`,
    ...beginnings.sort((a, b) => a.atS - b.atS).map(({ atS, text }) => `${atS} s: ${text}`),
    ...faults.flatMap(({ kind, place, worseSize }) =>
      worseSize === undefined ? [] : [`then ${placeText(place)} ${FAULT_KINDS[kind].text(worseSize)}`],
    ),
    ...(restart ? [`then each sidecar ${restart.isCrash ? "crashes" : "stops"} for ${restart.downS} s`] : []),
  ].join("\n  ");
}
