/**
 * Registers the sidecar's service in the local Consul agent with two TTL checks. One shows that the sidecar runs. The
 * other, "Network", shows the node's diagnosis (network-check.ts).
 *
 * A critical check stays critical when it is registered again, so each registration is followed by a TTL pass.
 */
import { percentText, timeText } from "../../base/text/figure-text.js";
import {
  CHECK_ID,
  SIGNED_BEACON_META_KEY,
  NETWORK_CHECK_ID,
  labelMeta,
  SERVICE_NAME,
  serviceMeta,
  serviceTags,
} from "../../beacon/records/consul-documents.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon } from "../../beacon/records/record.js";
import { undefinedOnError } from "../../agents/agent-error.js";
import { type ConsulApi, ConsulError, type ServiceRegistration, type TtlCheck } from "../../agents/consul/api.js";
import type { OwnNetworkDiagnosis } from "../view/own-diagnosis.js";
import { type NetworkCheck, networkCheck } from "./network-check.js";
import { differsNoticeably } from "./significance.js";

/** Consul removes the service after its check has been critical for a day. */
const DEREGISTER_AFTER_MS = 86_400_000;
/** By default, Traefik creates a route to every service of the catalog. */
const NO_TRAEFIK_TAG = "traefik.enable=false";

const NETWORK_CHECK: TtlCheck = {
  id: NETWORK_CHECK_ID,
  name: "Network",
  notes: "Warns while this node's network is bad. It is up to date only while the check of the sidecar passes.",
  // The TTL is ten years, because an expired check turns critical, and this one must never do so.
  ttlMs: 10 * 365 * 86_400_000,
};

export class Registration {
  /** The last registration had this signed beacon in its metadata. */
  #registeredBeacon: string | undefined;
  #registeredCheck: NetworkCheck | undefined;
  /** The check's notes show this beacon. Noise must not renew them, because that wakes every watch of health checks. */
  #notedBeacon: Beacon | undefined;

  constructor(
    private readonly consul: Pick<
      ConsulApi,
      "registerService" | "deregisterService" | "passTtl" | "updateTtl" | "localService"
    >,
    private readonly measureIntervalMs: number,
    /** Returns the gRPC port if peers can reach it over mTLS at this address, or else a placeholder. */
    private readonly grpcPort: (address: string) => number,
  ) {}

  /**
   * Returns true if the registered "Network" check shows another finding than the current diagnosis. A change of
   * latency or loss alone does not count.
   */
  isNetworkCheckStale(network: OwnNetworkDiagnosis | undefined, beacon: Beacon): boolean {
    return networkCheck(network, beacon).subject !== this.#registeredCheck?.subject;
  }

  /**
   * Registers the service with this beacon. Returns true if the "Network" check changed, which can cost a further Raft
   * write. Rejects with ConsulError.
   */
  async register(
    beacon: Verified<Beacon>,
    network: OwnNetworkDiagnosis | undefined,
    { address, zone }: { address: string; zone: string | undefined },
    signal: AbortSignal,
  ): Promise<boolean> {
    const shown = networkCheck(network, beacon.record, this.#registeredCheck);
    const isChanged = this.#registeredCheck !== undefined && shown !== this.#registeredCheck;
    const noted = this.#notedBeacon ?? beacon.record;
    const hasNews =
      isChanged || noted.queueDepth !== beacon.record.queueDepth || differsNoticeably(noted, beacon.record);
    this.#notedBeacon = hasNews ? beacon.record : noted;
    const service: ServiceRegistration = {
      id: SERVICE_NAME,
      name: SERVICE_NAME,
      address,
      port: this.grpcPort(address),
      tags: [...serviceTags(beacon.record, shown.state), NO_TRAEFIK_TAG],
      meta: { ...serviceMeta(beacon), ...labelMeta(beacon.record, shown.state, zone) },
      check: {
        id: CHECK_ID,
        name: "IBRL sidecar",
        notes: beaconNotes(this.#notedBeacon),
        ttlMs: 3 * this.measureIntervalMs, // One missed pass and one slow pass must not make the check flap.
        deregisterAfterMs: DEREGISTER_AFTER_MS,
      },
      // The UI of Consul 1.7 shows the notes of a TTL check, and not its output.
      otherChecks: [shown.status === "warning" ? { ...NETWORK_CHECK, notes: shown.output } : NETWORK_CHECK],
    };
    const show = () => this.consul.updateTtl(NETWORK_CHECK_ID, shown, { signal });
    // The agent delays syncing a new output for minutes if the status is unchanged, but a registration syncs it. So the
    // output is set first. An agent with a full disk reports an error for both calls, but still publishes the beacon.
    if (isChanged) await undefinedOnError("server", undefinedOnError("not-found", show()));
    await this.consul.registerService(service, { signal });
    this.#registeredBeacon = service.meta[SIGNED_BEACON_META_KEY];
    await this.consul.passTtl(CHECK_ID, { signal });
    await show(); // The check may be new, or somebody may have changed it.
    this.#registeredCheck = shown;
    return isChanged;
  }

  /** Renews the TTL. Returns false if the agent has lost the check, through a restart or a deregistration. */
  async pass(signal: AbortSignal): Promise<boolean> {
    try {
      await this.consul.passTtl(CHECK_ID, { signal });
      return true;
    } catch (error) {
      if (error instanceof ConsulError && error.code === "not-found") return false;
      throw error;
    }
  }

  /** Returns false if somebody removed or changed the service. Rejects with ConsulError. */
  async isAsRegistered(signal: AbortSignal): Promise<boolean> {
    return (
      (await this.consul.localService(SERVICE_NAME, { signal }))?.[SIGNED_BEACON_META_KEY] === this.#registeredBeacon
    );
  }

  async deregister(signal: AbortSignal): Promise<void> {
    await this.consul.deregisterService(SERVICE_NAME, { signal });
  }
}

/**
 * Puts the beacon into words for Consul's UI. The text goes into the notes of the sidecar's check, because the agent
 * syncs those in the same Raft write as the service, while a new output costs a write of its own.
 */
function beaconNotes(beacon: Beacon): string {
  const { latency, jitterUs, lossRatio, queueDepth, priceMicroUsdPerGb, isDefaultPrice, capabilities } = beacon;
  const price =
    isDefaultPrice === true ? "not set" : textOrUnknown(priceMicroUsdPerGb, (micro) => `$${micro / 1e6}/GB`);
  const values = [
    `Latency ${textOrUnknown(latency?.us, timeText)}${latency?.source === "estimated" ? " (estimated)" : ""}`,
    `jitter ${textOrUnknown(jitterUs, timeText)}`,
    `loss ${textOrUnknown(lossRatio, percentText)}`,
    `queue ${textOrUnknown(queueDepth, String)}`,
    `price ${price}`,
    `capabilities [${capabilities.join(" ")}]`,
  ];
  return `${values.join(", ")}. The sidecar passes this check while it runs.`;
}

function textOrUnknown(value: number | undefined, write: (value: number) => string): string {
  return value === undefined ? "unknown" : write(value);
}
