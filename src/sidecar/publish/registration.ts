/**
 * The node's service in its local agent, and the TTL check that says it lives. A check that was critical stays so when
 * it is registered again, so its TTL is passed right after. An agent that lost the check says so on the next pass, and
 * is given it again. The second check, "Network", has the host's diagnosis (network-check.ts).
 */
import {
  CHECK_ID,
  META_SEALED,
  NETWORK_CHECK_ID,
  networkLabels,
  SERVICE_NAME,
  serviceMeta,
  serviceTags,
} from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon } from "../../beacon/records/record.js";
import { unless } from "../../agents/agent-error.js";
import { type ConsulApi, ConsulError, type ServiceRegistration, type TtlCheck } from "../../agents/consul/api.js";
import type { OwnNetwork } from "../view/own-diagnosis.js";
import { type NetworkCheck, networkCheck } from "./network-check.js";

/** Consul's least is a minute; a node that is gone for a day is not coming back as it was. */
const DEREGISTER_AFTER_MS = 86_400_000;

const NETWORK_CHECK: TtlCheck = {
  id: NETWORK_CHECK_ID,
  name: "Network",
  notes: "Warns while this host's network is bad. It is up to date only while the check of the sidecar passes.",
  // A TTL that ends turns a check critical, which this one must never be.
  ttlMs: 10 * 365 * 86_400_000,
};

export class Registration {
  /** What was registered last. */
  #sealed: string | undefined;
  #shown: NetworkCheck | undefined;

  constructor(
    private readonly consul: Pick<
      ConsulApi,
      "registerService" | "deregisterService" | "passTtl" | "updateTtl" | "localService"
    >,
    private readonly measureIntervalMs: number,
    /** Where peers reach gRPC over mTLS at this address; 0: nowhere. */
    private readonly grpcPort: (address: string) => number = () => 0,
  ) {}

  /** Whether the check "Network" is about something else than this diagnosis. Figures alone do not count. */
  isBehind(network: OwnNetwork | undefined, beacon: Beacon): boolean {
    return networkCheck(network, beacon).subject !== this.#shown?.subject;
  }

  /** Returns whether the check "Network" changed, which can cost a further Raft write. Rejects with ConsulError. */
  async register(
    beacon: Verified<Beacon>,
    network: OwnNetwork | undefined,
    address: string,
    signal: AbortSignal,
  ): Promise<boolean> {
    const shown = networkCheck(network, beacon.record, this.#shown);
    const isChanged = this.#shown !== undefined && shown !== this.#shown;
    const labels = networkLabels(beacon.record, shown.state);
    const service: ServiceRegistration = {
      id: SERVICE_NAME,
      name: SERVICE_NAME,
      address,
      port: this.grpcPort(address),
      tags: [...serviceTags(beacon.record), ...labels.tags],
      meta: { ...serviceMeta(beacon), ...labels.meta },
      check: {
        id: CHECK_ID,
        name: "IBRL sidecar",
        notes: "The sidecar passes this check while it runs.",
        ttlMs: 3 * this.measureIntervalMs, // one lost beat and one slow one do not flap the check
        deregisterAfterMs: DEREGISTER_AFTER_MS,
      },
      // The UI of Consul 1.7 shows the notes of a TTL check, and not its output.
      otherChecks: [shown.status === "warning" ? { ...NETWORK_CHECK, notes: shown.output } : NETWORK_CHECK],
    };
    const show = () => this.consul.updateTtl(NETWORK_CHECK_ID, shown, { signal });
    // The agent holds back a new output for minutes if the status stays the same. A registration takes it along.
    if (isChanged) await unless("not-found", show());
    await this.consul.registerService(service, { signal });
    this.#sealed = service.meta[META_SEALED];
    await this.consul.passTtl(CHECK_ID, { signal });
    await show(); // The check may be new, or somebody may have changed it.
    this.#shown = shown;
    return isChanged;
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
