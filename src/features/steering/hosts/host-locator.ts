/** Finds the site that is nearest to one host, from the measurers' minimum round trips. It does no I/O. */
import type { SignedHandshakes } from "../../../beacon/diagnosis/summary/watched-hosts.js";
import { REPORTED_HANDSHAKES } from "../../../beacon/records/codecs/handshake-codec.js";
import type { HostLocation } from "../../../sidecar/view/target-hosts.js";
import type { Measurement } from "../../placement/targets/instance.js";
import { CLEAR_LEAD_US, type Nearest, settleNearest } from "../sites/nearest.js";
import type { MeasuredSite, Measurers } from "./measurers.js";

/** The time in which the measurers of a large cluster have read the list, tested a host and published. */
const LOCATING_MS = 150_000;
/** The time for which a host stays with a site whose sidecars are all gone, as they can be during an update. */
const KEEP_LOST_SITE_MS = 600_000;
const RTT_DEADBAND_SHARE = 0.2;

interface Distance extends MeasuredSite {
  name: string;
  /** Infinity if no measurer of the site has a round trip. */
  minUs: number;
  hasFullWindow: boolean;
  hasReported: boolean;
}

export class HostLocator {
  #challenger: Nearest["challenger"];
  /** The monotonic time since which the host has had no site. */
  #unlocatedSinceMs: number | undefined;

  /** A new leader passes the location that the previous one has stored. */
  constructor(public location: HostLocation | undefined) {}

  update(reports: readonly SignedHandshakes[], { sites, isComplete }: Measurers, atMs: number): Measurement {
    const distances = sites.map((site) => distanceOf(site, reports)).sort((a, b) => a.minUs - b.minUs);
    // If one of the site's measurers has become slow, the host stays with the rest.
    const [home] = distances
      .filter(({ nodes }) => this.location?.near.some((node) => nodes.includes(node)))
      .sort((a, b) => b.nodes.length - a.nodes.length);
    if (home !== undefined) return this.#settle(distances, home, atMs);

    const waitedMs = atMs - (this.#unlocatedSinceMs ??= atMs);
    if (waitedMs >= KEEP_LOST_SITE_MS) this.location = undefined;
    const [nearest] = distances;
    const isAwaited = !isComplete || nearest === undefined || distances.some(({ hasReported }) => !hasReported);
    if (isAwaited && waitedMs < LOCATING_MS) return { state: "locating" };
    const gap = distances.find(isGap) ?? (nearest?.minUs === Infinity ? nearest : undefined);
    if (nearest === undefined || gap !== undefined) {
      const isUnreached = gap !== undefined && gap.hasReported && gap.measurers.length > 0;
      return { state: "failed", reason: isUnreached ? "unreached" : "no-measurer", zone: gap?.zone };
    }
    // A new site is accepted only if it is as near as the lost one, as it is if the measurers were merely replaced.
    if (nearest.minUs > (this.location?.rttUs ?? Infinity) + CLEAR_LEAD_US / 2)
      return { state: "failed", reason: "site-gone" };
    this.location = undefined;
    return this.#settle(distances, nearest, atMs);
  }

  #settle(distances: readonly Distance[], home: Distance, atMs: number): Measurement {
    const before = this.location;
    const kept = { name: home.name, isClear: before?.isClear ?? false };
    const counts = ({ minUs, hasFullWindow }: Distance) =>
      minUs < Infinity && (kept.isClear ? hasFullWindow : !distances.some(isGap));
    const rivals = withoutTwins(distances.filter(counts), home);
    const settled: Nearest =
      settleNearest(
        new Map(rivals.map(({ name, minUs }) => [name, minUs])),
        { ...kept, ...(this.#challenger && { challenger: this.#challenger }) },
        atMs,
      ) ?? kept;
    const site = distances.find(({ name }) => name === settled.name) ?? home;
    this.#challenger = settled.challenger;
    this.#unlocatedSinceMs = undefined;
    const { isClear } = settled;
    const rttUs = before !== undefined && site === home ? steadyRttUs(site, before.rttUs) : site.minUs;
    this.location = { near: site.measurers.length > 0 ? site.measurers : (before?.near ?? []), rttUs, isClear };
    // Twin sites of the same size are joined. A smaller twin is left out, because it can be a node that is really slow.
    const halves = distances.filter(
      (one) => one === site || (areTwins(one, site) && one.nodes.length === site.nodes.length),
    );
    return { state: "located", zone: site.zone, nodes: halves.flatMap(({ nodes }) => nodes).sort(), rttUs, isClear };
  }
}

function distanceOf(site: MeasuredSite, reports: readonly SignedHandshakes[]): Distance {
  const own = reports.filter(({ signer }) => site.measurers.includes(signer));
  return {
    ...site,
    name: site.measurers[0] ?? site.nodes.join(),
    minUs: Math.min(...own.flatMap(({ minRttUs }) => minRttUs ?? [])),
    hasFullWindow: own.some(({ sent, fault }) => sent >= REPORTED_HANDSHAKES.full && fault === undefined),
    hasReported: own.length >= site.measurers.length,
  };
}

function isGap({ minUs, isStray }: Distance): boolean {
  return minUs === Infinity && !isStray;
}

/** Busy CPUs can split a zone into sites that are equally near. */
function areTwins(a: Distance, b: Distance): boolean {
  return a.zone === b.zone && Math.abs(a.minUs - b.minUs) < CLEAR_LEAD_US;
}

/** Keeps one of each set of twin sites. Otherwise they would tie, and their zone would never have a clear lead. */
function withoutTwins(nearestFirst: readonly Distance[], home: Distance): Distance[] {
  const homeFirst = nearestFirst.toSorted((a, b) => Number(b === home) - Number(a === home));
  return homeFirst.filter((one, index) => !homeFirst.slice(0, index).some((other) => areTwins(one, other)));
}

/**
 * Applies a deadband to the round trip, because each change costs a write to Consul. An increase counts only from a
 * full window, because the minimum of a few samples tends to be too high.
 */
function steadyRttUs({ minUs, hasFullWindow }: Distance, storedUs: number): number {
  const isReliable = minUs < storedUs || (hasFullWindow && minUs < Infinity);
  return isReliable && Math.abs(minUs - storedUs) > Math.max(CLEAR_LEAD_US, RTT_DEADBAND_SHARE * storedUs)
    ? minUs
    : storedUs;
}
