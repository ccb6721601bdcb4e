/**
 * The node's service in its local agent, and the TTL check that says it lives. A check that was critical stays so when
 * it is registered again, so its TTL is passed right after. An agent that lost the check says so on the next pass, and
 * is given it again.
 */
import {
  CHECK_ID,
  META_SEALED,
  SERVICE_NAME,
  serviceMeta,
  serviceTags,
} from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon } from "../../beacon/records/record.js";
import { type ConsulApi, ConsulError, type ServiceRegistration } from "../../agents/consul/api.js";

/** Consul's least is a minute; a node that is gone for a day is not coming back as it was. */
const DEREGISTER_AFTER_MS = 86_400_000;

export class Registration {
  /** What was registered last. */
  #sealed: string | undefined;

  constructor(
    private readonly consul: Pick<ConsulApi, "registerService" | "deregisterService" | "passTtl" | "localService">,
    private readonly measureIntervalMs: number,
    /** Where peers reach gRPC over mTLS at this address; 0: nowhere. */
    private readonly grpcPort: (address: string) => number = () => 0,
  ) {}

  /** Rejects with ConsulError. */
  async register(beacon: Verified<Beacon>, address: string, signal: AbortSignal): Promise<void> {
    const service: ServiceRegistration = {
      id: SERVICE_NAME,
      name: SERVICE_NAME,
      address,
      port: this.grpcPort(address),
      tags: serviceTags(beacon.record),
      meta: serviceMeta(beacon),
      check: {
        id: CHECK_ID,
        name: "IBRL sidecar",
        notes: "The sidecar passes this check while it runs.",
        ttlMs: 3 * this.measureIntervalMs, // one lost beat and one slow one do not flap the check
        deregisterAfterMs: DEREGISTER_AFTER_MS,
      },
    };
    await this.consul.registerService(service, { signal });
    this.#sealed = service.meta[META_SEALED];
    await this.consul.passTtl(CHECK_ID, { signal });
  }

  /** False when the agent does not know the check: it restarted empty, or somebody removed the service. */
  async pass(signal: AbortSignal): Promise<boolean> {
    try {
      await this.consul.passTtl(CHECK_ID, { signal });
      return true;
    } catch (error) {
      if (error instanceof ConsulError && error.code === "not-found") return false;
      throw error;
    }
  }

  /** False if somebody removed or changed the service. Rejects with ConsulError. */
  async isAsRegistered(signal: AbortSignal): Promise<boolean> {
    return (await this.consul.localService(SERVICE_NAME, { signal }))?.[META_SEALED] === this.#sealed;
  }

  async deregister(signal: AbortSignal): Promise<void> {
    await this.consul.deregisterService(SERVICE_NAME, { signal });
  }
}
