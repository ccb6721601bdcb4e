/** Models what the registry of Consul or Nomad has about an allocation, and whether it hands that one to a caller. */
import type { Allocation } from "./allocation.js";

export const CHECK_NAME = "ready";

interface Registration {
  id: string;
  name: string;
  checks: { id: string; name: string; passes: boolean }[];
}

/** Nomad removes a task's service as soon as it begins to stop the task. A group's service stays. */
export function registrationsOf(allocation: Allocation, nowMs: number): Registration[] {
  const { name, checks, hasProxy, serviceIn } = allocation.placed.group;
  if (!allocation.isLive || isWorker(allocation) || (serviceIn !== "group" && !isUp(allocation))) return [];
  const id = `_nomad-task-${allocation.placed.id}-${serviceIn === "group" ? `group-${name}` : "main"}-${name}-http`;
  const passes = checks === "none" || allocation.passesCheck(nowMs);
  const check = { id: `_nomad-check-${allocation.placed.id}`, name: CHECK_NAME, passes };
  const service = { id, name, checks: checks === "none" ? [] : [check] };
  if (!hasProxy) return [service];
  const proxyId = `${id}-sidecar-proxy`;
  const proxyChecks = [
    { id: `service:${proxyId}:1`, name: "Connect Sidecar Listening", passes: allocation.passesProxyCheck(nowMs) },
    { id: `service:${proxyId}:2`, name: `Connect Sidecar Aliasing ${id}`, passes },
  ];
  return [service, { id: proxyId, name: `${name}-sidecar-proxy`, checks: proxyChecks }];
}

/** Returns true if the registry has the allocation with passing checks of its own, and its task is there to respond. */
export function servesCallers(allocation: Allocation, nowMs: number): boolean {
  // With Connect, a caller looks up the proxy.
  const found = registrationsOf(allocation, nowMs).at(-1);
  return found !== undefined && found.checks.every(({ passes }) => passes) && isUp(allocation);
}

export function isWorker({ placed: { group } }: Allocation): boolean {
  return group.checks === "none" && !group.hasProxy;
}

function isUp({ mainTask, signaledAtMs }: Allocation): boolean {
  return mainTask.isRunning && signaledAtMs === undefined;
}
