/** Says which groups are taken out of Consul's rotation before a stop, and for how long. It does no I/O. */
import { NEVER_MARKED_SERVICES } from "../../../../agents/consul/marks.js";
import type { MovableGroup } from "../../../../agents/nomad/steering/jobs.js";

/** The time that callers get to learn that an instance is leaving. Traefik polls Consul every 15 s. */
export const CALLER_NOTICE_MS = 20_000;

/** Nomad's registry has no call that puts an entry back, so a stop could not be called off there. */
export function isMarkable({ services }: MovableGroup): boolean {
  return services.every(({ provider, name }) => provider === "consul" && !NEVER_MARKED_SERVICES.includes(name));
}

/** Returns the time between a mark and the stop, or 0 if the group's allocations get no mark. */
export function waitAfterMarkMs(group: MovableGroup): number {
  // A mark would lengthen the outage of a group of one. If a template lists the group's own service, it would restart the
  // siblings, and so call off its own stop each time.
  if (group.count <= 1 || group.restartingService !== undefined || !isMarkable(group)) return 0;
  return Math.max(0, ...group.services.map(({ shutdownDelayMs }) => CALLER_NOTICE_MS - shutdownDelayMs));
}
