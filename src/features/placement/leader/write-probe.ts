/**
 * Finds out when Consul accepts writes again. Steering rests during an outage of writes, and only a successful write
 * ends that outage. A sidecar keeps publishing its records, but a controller has nothing else to write.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { Clock } from "../../../runtime/clock.js";
import { every, type Loop } from "../../../runtime/loops.js";
import type { ConsulHealth } from "../../../sidecar/self/consul-health.js";
import type { Self } from "../../../sidecar/self/self.js";

const PROBE_INTERVAL_MS = 10_000;

export interface WriteProbeDeps {
  /** `consulHealth` must observe the writes of this client. */
  consul: Pick<ConsulApi, "kvDelete">;
  consulHealth: Pick<ConsulHealth, "outages" | "health">;
  self: Pick<Self, "nodeRef">;
  clock: Pick<Clock, "sleep">;
}

/** Returns a loop that writes only during an outage of writes. */
export function probeWrites({ consul, consulHealth, self, clock }: WriteProbeDeps): Loop {
  const probe = async (signal: AbortSignal): Promise<void> => {
    if (self.nodeRef === undefined || !consulHealth.outages().some(({ reason }) => reason === "no-writes")) return;
    // The key never exists. Its deletion goes through Raft like any write, and leaves nothing behind.
    await consul.kvDelete(`${placementPrefix(self.nodeRef.datacenter)}write-probe`, { signal });
  };
  return every(clock, PROBE_INTERVAL_MS, probe, consulHealth.health("consul writes"));
}
