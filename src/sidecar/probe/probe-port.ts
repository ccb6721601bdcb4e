/** Binds the STAMP reflector's port, and tracks the address at which peers reach it. */
import type { ProbeContact } from "../../beacon/records/record.js";
import { type Clock, clockStepDetector } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { type HostPort, isWildcard } from "../../runtime/settings/setting-values.js";
import { canBind, hostAddresses, isOnThisHost } from "./host-addresses.js";
import type { Self } from "../self/self.js";
import type { Prober } from "./thread/prober.js";
import { familyOf } from "./stamp/udp-socket.js";

export interface ProbePortDeps {
  prober: Pick<Prober, "start" | "stop">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "memberAddress" | "published" | "problems">;
  /** This node's X25519 public key in hex, from which peers derive the HMAC keys of their probes. */
  publicKey: string;
  /** The address to bind the reflector to. The default is the Consul agent's gossip address. */
  bind: HostPort | undefined;
  advertiseAddr: string | undefined;
  /** Reads the MTU at the first of these addresses that the host has. It is absent if scans are off. */
  readMtu?: ((addresses: readonly string[]) => number) | undefined;
  /** Logs when binding the reflector's port starts or stops failing. */
  portHealth: Pick<HealthLog, "onResult">;
}

const BIND_RETRY_MS = 30_000;
/** The bound address is checked against the host's interfaces this often. */
const ADDRESS_CHECK_INTERVAL_MS = 60_000;
const SET_ADDRESS_ADVICE = "Set --advertise-addr to its address on the network.";

export class ProbePort {
  /** The address on which the reflector listens, or undefined while it is not bound. */
  listening: HostPort | undefined;
  /**
   * The MTU of the reflector's network interface. The node publishes it to announce that it accepts scans. It is
   * undefined if scans are off.
   */
  scanMtu: number | undefined;
  /** The address at which peers reach the reflector. */
  #advertisedAddress: string | undefined;
  /** The Consul agent's gossip address at the time of the last bind. */
  #agentAddressAtBind: string | undefined;
  #pendingBind: Promise<void> | undefined;
  #nextAddressCheckMs = Number.NEGATIVE_INFINITY;
  readonly #wasClockStepped: () => boolean;

  constructor(
    private readonly deps: ProbePortDeps,
    /**
     * Runs after the port has been bound again, or after a retry has succeeded. It does not run for the first attempt.
     */
    private readonly onRebound: () => void,
  ) {
    this.#wasClockStepped = clockStepDetector(deps.clock);
  }

  /** The reflector's address and key as the node signs them. It is undefined while peers cannot reach a reflector. */
  get contact(): ProbeContact | undefined {
    if (this.listening === undefined || this.#advertisedAddress === undefined) return undefined;
    return { address: this.#advertisedAddress, port: this.listening.port, publicKey: this.deps.publicKey };
  }

  /**
   * True once the reflector's address and key are in this node's record in Consul. Probing waits for that, because
   * peers read the record when the first probe arrives.
   */
  get isPublished(): boolean {
    return this.contact !== undefined && this.deps.self.published?.probe?.publicKey === this.deps.publicKey;
  }

  /**
   * Binds the reflector. It rebinds if the agent's address has changed, if the host has lost the bound address, or if
   * the wall clock was stepped, which invalidates all earlier measurements. After a failure it waits half a minute. It
   * never rejects.
   */
  bind(): Promise<void> {
    return (this.#pendingBind ??= this.#bind()
      // Listing the interfaces needs a free file descriptor. Without one, the port stays as it is.
      .catch((error: unknown) => this.deps.portHealth.onResult(error))
      .finally(() => (this.#pendingBind = undefined)));
  }

  async #bind(): Promise<void> {
    const { clock, prober, self, bind, advertiseAddr: advertise, portHealth } = this.deps;
    const { memberAddress: member, problems } = self;
    const isSame = !this.#wasClockStepped() && this.#agentAddressAtBind === member;
    if (member === undefined || (isSame && clock.monoMs() < this.#nextAddressCheckMs)) return;
    this.#nextAddressCheckMs = clock.monoMs() + ADDRESS_CHECK_INTERVAL_MS;
    this.scanMtu = this.deps.readMtu?.([...(bind ? [bind.host] : []), member]);
    const bound = this.listening?.host;
    // A port without a carrier keeps its address. Binding again would discard the probes that show the outage.
    if (isSame && bound !== undefined && (isWildcard(bound) || isOnThisHost(bound) || (await canBind(bound))))
      return portHealth.onResult(undefined);
    const isRebind = this.#agentAddressAtBind !== undefined;
    const { listen, contact } = hostAddresses({ member, advertise, bind });
    const { host, port } = listen;
    const family = familyOf(host);
    this.#agentAddressAtBind = member;
    this.listening = undefined;
    try {
      if (isRebind) await prober.stop();
      this.#advertisedAddress = contact;
      const [at] = await prober.start({
        listen: [{ address: host, port }],
        source: family === undefined ? {} : { [family]: host }, // Peers drop probes from any other source address.
      });
      this.listening = { host: at?.address ?? host, port: at?.port ?? port };
      portHealth.onResult(undefined);
      problems.set("port", contact === undefined ? `only this host reaches ${host}. ${SET_ADDRESS_ADVICE}` : undefined);
      if (isRebind) this.onRebound();
    } catch (error) {
      this.#nextAddressCheckMs = clock.monoMs() + BIND_RETRY_MS;
      portHealth.onResult(error);
      const code = (error as NodeJS.ErrnoException).code ?? String(error);
      problems.set(
        "port",
        code === "EADDRNOTAVAIL"
          ? `it does not have the address ${host} of --probe-bind-addr. Correct it or leave it out.`
          : `UDP port ${port} at ${host} cannot be used (${code}). Stop the program that uses it, or set --probe-bind-addr.`,
      );
    }
  }
}
