/**
 * Keeps a stopped allocation out of Consul's rotation until Nomad has deregistered its services. Nomad waits for the
 * group's shutdown_delay before it deregisters a task's service, and then kills the task at once. If the node's agent removed
 * the mark in that time, callers would return to an instance that ends without notice.
 */
import type { ConsulApi } from "../../../../agents/consul/api.js";
import type { ConsulMarks } from "../../../../agents/consul/marks.js";
import type { Clock } from "../../../../runtime/clock.js";
import { rotationOf, serviceIdPrefix } from "../../health/registries.js";

export interface StoppedMarksDeps {
  consul: Pick<ConsulApi, "nodeServices" | "nodeChecks"> & Pick<ConsulMarks, "addMarks">;
  clock: Pick<Clock, "monoMs" | "sleep">;
}

/** A caller that lists the instances within this time after the agent's sync can still get the stopped one. */
const POLL_INTERVAL_MS = 500;
/** A client that does not respond never deregisters its services. A group's delay is rarely this long. */
const MAX_DURATION_MS = 120_000;

/** Rejects with ConsulError. */
export async function keepMarkedUntilGone(
  { consul, clock }: StoppedMarksDeps,
  { node, allocationId }: { node: string; allocationId: string },
  signal: AbortSignal,
): Promise<void> {
  const prefix = serviceIdPrefix(allocationId);
  const options = { consistency: "default", signal } as const;
  const endsAtMs = clock.monoMs() + MAX_DURATION_MS;
  while (!signal.aborted && clock.monoMs() < endsAtMs) {
    // The checks come first, so that a service that goes in between does not look unmarked.
    const checks = await consul.nodeChecks(node, options);
    const services = await consul.nodeServices(node, options);
    if (!services.some(({ id }) => id.startsWith(prefix))) return;
    const { unmarkedIds } = rotationOf(prefix, { name: node, services, checks });
    if (unmarkedIds.length > 0) await consul.addMarks(node, unmarkedIds, { signal });
    await clock.sleep(POLL_INTERVAL_MS, signal);
  }
}
