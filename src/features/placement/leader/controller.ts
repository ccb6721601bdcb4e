/**
 * Makes a controller a member of its cluster. A sidecar joins when it first publishes, under its agent's name. A
 * controller publishes nothing, and takes only the datacenter from its agent. `hypercore ui` joins in the same way.
 */
import type { AgentSelf } from "../../../agents/consul/api.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import type { Core, Feature } from "../../../feature.js";
import { every } from "../../../runtime/loops.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../../../sidecar/self/cadence.js";
import { ensureControllerNode } from "../../../sidecar/self/controller-sessions.js";

const JOIN_RETRY_INTERVAL_MS = 1_000;
const JOINED_INTERVAL_MS = 30_000;

export function createControllerMembership(core: Core): Feature {
  const { runtime, agents } = core;
  const { consul, consulHealth, nomad } = agents;
  /** The flag stays true during an outage, which must not fail a deployment. The lock goes to another controller. */
  let isReady = false;
  const join = async (signal: AbortSignal): Promise<void> => {
    const agent = await consulHealth.poll(signal);
    if (agent === undefined) return;
    await joinDatacenter(core, agent, signal);
    // A controller that only waits for the lock registers too, so that a placer without permissions leaves it the lock.
    await ensureControllerNode(consul, { signal });
    if (!isReady) await nomad.serverVersions({ signal });
    isReady = true;
  };
  const pauseMs = () => (isReady ? JOINED_INTERVAL_MS : JOIN_RETRY_INTERVAL_MS);
  return {
    // The dependency name is data: `hypercore install` searches a task's log for it.
    loops: { membership: every(runtime.clock, pauseMs, join, consulHealth.health("controller's agents")) },
    status: () => ({ ready: isReady }),
  };
}

/** Joins before the first page opens. A viewer registers no node, and needs no Nomad. Rejects with ConsulError. */
export async function joinAsViewer(core: Core, signal: AbortSignal): Promise<Feature> {
  const { consul, consulHealth } = core.agents;
  const join = async (until: AbortSignal) => joinDatacenter(core, await consul.self({ signal: until }), until);
  await join(signal);
  return { loops: { membership: every(core.runtime.clock, JOINED_INTERVAL_MS, join, consulHealth.health("members")) } };
}

async function joinDatacenter({ settings, self, watch }: Core, agent: AgentSelf, signal: AbortSignal): Promise<void> {
  const { datacenter, address, lanMembers } = agent;
  const node = { node: CONTROLLER_NODE, nodeId: "", datacenter, address };
  self.membership = { state: "joined", node, memberAddress: address };
  // In a sidecar, the prober reads the members and counts the sidecars.
  await watch.peerRecords.list(signal);
  const sidecars = watch.peerRecords.nodes?.size ?? lanMembers;
  self.cadence = computeCadence(sidecars, TYPICAL_BEACON_BYTES, settings, lanMembers);
}
