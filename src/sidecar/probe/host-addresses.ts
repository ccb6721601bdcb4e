/**
 * Works out where this node binds its probe ports and where peers reach them, from the Consul agent's address, two
 * flags and the network interfaces. The two addresses differ behind 1:1 NAT and with a wildcard. The published address
 * is never a wildcard, a name, or an address that only this host can reach.
 */
import { createSocket } from "node:dgram";
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import type { AgentAddress } from "../../agents/settings.js";
import { isLoopback } from "../../runtime/loopback.js";
import { type HostPort, isWildcard } from "../../runtime/settings/setting-values.js";
import type { OwnProblems } from "../self/own-problems.js";
import { DEFAULT_PROBE_PORT } from "./probe-settings.js";
import { ANY_ADDRESS, canonicalAddress } from "./stamp/udp-socket.js";

export interface ConfiguredAddresses {
  /** The agent's address in its gossip pool. */
  member: string;
  /** The value of --advertise-addr. */
  advertise: string | undefined;
  /** The value of --probe-bind-addr. */
  bind: HostPort | undefined;
}

export interface HostAddresses {
  /** The address that the node publishes in its record and its Consul service. */
  host: string;
  /** The local address to which the ports for probes and bandwidth tests are bound. */
  listen: HostPort;
  /** The address at which peers reach these ports. It is undefined if they cannot. */
  contact: string | undefined;
}

export function hostAddresses(
  { member, advertise, bind }: ConfiguredAddresses,
  isHere: (address: string) => boolean = isOnThisHost,
): HostAddresses {
  const host = advertise ?? member;
  // The wildcard has the family of the published address, because an IPv6 socket receives no IPv4 packets.
  const any = isIP(host) === 6 ? ANY_ADDRESS.ipv6 : ANY_ADDRESS.ipv4;
  const given = bind === undefined || isWildcard(bind.host) ? undefined : bind.host;
  const own = bind === undefined && isHere(member) ? member : any;
  // On a host with two networks, peers must use the address of --probe-bind-addr. Behind NAT they cannot reach that
  // address, and use the Consul agent's.
  const contact = advertise ?? (given !== undefined && isHere(member) ? given : member);
  return {
    host,
    listen: { host: given ?? own, port: bind?.port ?? DEFAULT_PROBE_PORT },
    contact: isLoopback(contact) && !isLoopback(member) ? undefined : contact,
  };
}

/**
 * Returns whether the Consul agent runs on this host. Either its API address or its gossip address proves that, since a
 * host behind 1:1 NAT does not have the gossip address. It never rejects.
 */
export async function isAgentOnThisHost(
  { host, socketPath }: Pick<AgentAddress, "host" | "socketPath">,
  member: string,
  isHere: (address: string) => boolean = isOnThisHost,
): Promise<boolean> {
  if (socketPath !== null || isHere(member)) return true;
  const found = await lookup(host, { all: true }).catch(() => []);
  // A name such as consul.service.consul has the addresses of several agents, and any of them can have answered.
  return found.length > 0 && found.every(({ address }) => isWildcard(address) || isHere(address));
}

/**
 * Reports a problem if the Consul agent's address disappears from this host's interfaces. A host behind 1:1 NAT never
 * had that address, and reports nothing.
 */
export class AddressWatch {
  #agentAddress: string | undefined;
  #wasAddressOnHost = false;

  constructor(
    private readonly problems: Pick<OwnProblems, "set">,
    private readonly isHere: (address: string) => Promise<boolean> = canBind,
  ) {}

  /** `member` is the agent's gossip address, or undefined before the agent has responded. */
  async check(member: string | undefined): Promise<void> {
    if (member === undefined) return;
    const isHere = await this.isHere(member);
    this.#wasAddressOnHost = isHere || (this.#wasAddressOnHost && member === this.#agentAddress);
    this.#agentAddress = member;
    this.problems.set("address", this.#wasAddressOnHost && !isHere ? member : undefined);
  }
}

/**
 * Tests an address by binding to it. Unlike isOnThisHost(), this also finds the address of an interface without a
 * carrier.
 */
export function canBind(address: string): Promise<boolean> {
  const socket = createSocket(isIP(address) === 6 ? "udp6" : "udp4");
  return new Promise<boolean>((resolve) => {
    socket.once("error", ({ code }: NodeJS.ErrnoException) => resolve(code !== "EADDRNOTAVAIL"));
    socket.bind(0, address, () => resolve(true));
  }).finally(() => socket.close());
}

export function isOnThisHost(address: string): boolean {
  const wanted = canonicalAddress(address);
  return (
    isLoopback(address) ||
    Object.values(networkInterfaces()).some((found) => found?.some((one) => canonicalAddress(one.address) === wanted))
  );
}
