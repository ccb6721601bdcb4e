/**
 * Lists the live instances of a Consul service. As in Consul's DNS, an instance is live if neither its node nor the
 * service has a critical check. The list is always read from Consul, because a sidecar would only forward it.
 */
import type { ServiceInstance } from "../../../agents/consul/api.js";
import { NO_BLOCKING_INDEX, readServiceInstances } from "../../../agents/consul/complete-read.js";
import type { Instance } from "../../../policy/route.js";
import { systemClock } from "../../../runtime/clock.js";
import { openConsul } from "../../sources/source.js";

/** Reads are at least this far apart, however often the service's health changes. */
const MIN_READ_INTERVAL_MS = 200;

export interface InstanceSource {
  /** Returns the live instances. Rejects with ConsulError. */
  read(signal?: AbortSignal): Promise<Instance[]>;
  /** Resolves when the instances may have changed since the last read, after `ms`, or when the signal aborts. */
  waitForChange(ms: number, signal: AbortSignal): Promise<void>;
  close(): void;
}

/** Creates the source, which connects on its first read. Rejects with SettingsError. */
export async function openInstanceSource(service: string, datacenter: string | undefined): Promise<InstanceSource> {
  const { consul } = await openConsul(datacenter);
  const { sleep } = systemClock;
  let index: string | undefined;
  return {
    async read(signal) {
      const read = await readServiceInstances(consul, service, `service:read on "${service}"`, { signal });
      index = read.index === NO_BLOCKING_INDEX ? undefined : read.index;
      return read.value.filter(isLive).map(({ node, serviceId, address, nodeAddress, port }) => ({
        node,
        id: serviceId,
        address: address === "" ? nodeAddress : address,
        port,
      }));
    },
    async waitForChange(ms, signal) {
      const minimumDelay = sleep(Math.min(ms, MIN_READ_INTERVAL_MS), signal);
      const blocked =
        index === undefined
          ? undefined
          : consul.serviceInstances(service, { index, waitMs: ms, signal }).catch(() => sleep(ms, signal));
      await Promise.all([minimumDelay, blocked ?? sleep(ms, signal)]);
    },
    close: () => consul.close(),
  };
}

function isLive({ checks, excessive }: ServiceInstance): boolean {
  return excessive !== true && checks.every(({ status }) => status === "passing" || status === "warning");
}
