/** Where this node answers probes: the reflector's address, and the one at which others reach it. */
import type { ProbeContact } from "../../beacon/records/record.js";
import { type Clock, clockStepDetector } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/health-log.js";
import { type HostPort, isWildcard } from "../../runtime/setting-values.js";
import { hostAddresses, isOnThisHost } from "./host-addresses.js";
import type { Self } from "../self/self.js";
import type { Prober } from "./prober.js";
import { familyOf } from "./stamp/udp-socket.js";

export interface ProbePortDeps {
  prober: Pick<Prober, "start" | "stop">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  self: Pick<Self, "memberAddress" | "published" | "problems">;
  /** X25519, in hex: with it and their own, peers derive the key of their probes. */
  publicKey: string;
  /** Where to bind the reflector. Default: the address that the Consul agent has in its cluster. */
  bind: HostPort | undefined;
  advertiseAddr: string | undefined;
  /** Reads the MTU at the first of these addresses that the host has. Absent if scans are off. */
  readMtu?: ((addresses: readonly string[]) => number) | undefined;
  portHealth: Pick<HealthLog, "onResult">;
}

const REBIND_MS = 30_000;
/** How often it is compared with the addresses that the host has. */
const COMPARE_MS = 60_000;
const SET_ADDRESS = "Set --advertise-addr to its address on the network.";

export class ProbePort {
  /** Where the reflector listens; undefined while it does not. */
  listening: HostPort | undefined;
  /** The MTU there, which the node signs to say that it takes scans. Undefined if it takes none. */
  scanMtu: number | undefined;
  /** Where others reach the reflector. */
  #address: string | undefined;
  /** The agent's address when it was bound. */
  #boundTo: string | undefined;
  #binding: Promise<void> | undefined;
  #lookAgainMs = Number.NEGATIVE_INFINITY;
  readonly #isClockSet: () => boolean;

  constructor(
    private readonly deps: ProbePortDeps,
    /** It was bound anew. */
    private readonly onMoved: () => void,
  ) {
    this.#isClockSet = clockStepDetector(deps.clock);
  }

  /** For the signed state; absent while no reflector listens. */
  get contact(): ProbeContact | undefined {
    if (this.listening === undefined || this.#address === undefined) return undefined;
    return { address: this.#address, port: this.listening.port, publicKey: this.deps.publicKey };
  }

  /** Peers read this node's record when its first probe comes, so it has to be there by then. */
  get isPublished(): boolean {
    return this.contact !== undefined && this.deps.self.published?.probe?.publicKey === this.deps.publicKey;
  }

  /**
   * Binds the reflector, and binds it anew if the agent has another address or if the host has lost the one that it is
   * bound to. So it does if the clock was set: then all that it measured and read has wrong times. After a failure it
   * waits half a minute. Never rejects.
   */
  bind(): Promise<void> {
    return (this.#binding ??= this.#bind().finally(() => (this.#binding = undefined)));
  }

  async #bind(): Promise<void> {
    const { clock, prober, self, bind, advertiseAddr: advertise, portHealth } = this.deps;
    const { memberAddress: member, problems } = self;
    const isSame = !this.#isClockSet() && this.#boundTo === member;
    if (member === undefined || (isSame && clock.monoMs() < this.#lookAgainMs)) return;
    this.#lookAgainMs = clock.monoMs() + COMPARE_MS;
    this.scanMtu = this.deps.readMtu?.([...(bind ? [bind.host] : []), member]);
    const bound = this.listening?.host;
    if (isSame && bound !== undefined && (isWildcard(bound) || isOnThisHost(bound))) return;
    const isAgain = this.#boundTo !== undefined;
    const { listen, contact } = hostAddresses({ member, advertise, bind });
    const { host, port } = listen;
    const family = familyOf(host);
    this.#boundTo = member;
    this.listening = undefined;
    try {
      if (isAgain) await prober.stop();
      this.#address = contact;
      const [at] = await prober.start({
        listen: [{ address: host, port }],
        source: family === undefined ? {} : { [family]: host }, // a probe from another address is a stranger's
      });
      this.listening = { host: at?.address ?? host, port: at?.port ?? port };
      portHealth.onResult(undefined);
      problems.set("port", contact === undefined ? `only this host reaches ${host}. ${SET_ADDRESS}` : undefined);
      if (isAgain) this.onMoved();
    } catch (error) {
      this.#lookAgainMs = clock.monoMs() + REBIND_MS;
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
