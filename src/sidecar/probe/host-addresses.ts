/**
 * The host's addresses, from the Consul agent's answer, the two flags and the host's interfaces: where the probes'
 * ports are bound, and where others reach the host. These differ behind 1:1 NAT, and with a wildcard. What is published
 * is never a wildcard, a name, or an address that only this host reaches.
 */
import { createSocket } from "node:dgram";
import { lookup } from "node:dns/promises";
import { isIP } from "node:net";
import { networkInterfaces } from "node:os";
import type { AgentAddress } from "../../agents/settings.js";
import { isLoopback } from "../../runtime/loopback.js";
import { type HostPort, isWildcard } from "../../runtime/setting-values.js";
import type { OwnProblems } from "../self/own-problems.js";
import { DEFAULT_PROBE_PORT } from "./probe-settings.js";
import { ANY_ADDRESS, canonicalAddress } from "./stamp/udp-socket.js";

export interface AddressInputs {
  /** The agent's address in its gossip pool. */
  member: string;
  /** --advertise-addr */
  advertise: string | undefined;
  /** --probe-bind-addr */
  bind: HostPort | undefined;
}

export interface HostAddresses {
  /** Of the host, for its record and its service. */
  host: string;
  /** Where the ports for probes and bandwidth tests are bound. */
  listen: HostPort;
  /** Where others reach these ports. Undefined if they cannot. */
  contact: string | undefined;
}

export function hostAddresses(
  { member, advertise, bind }: AddressInputs,
  isHere: (address: string) => boolean = isOnThisHost,
): HostAddresses {
  const host = advertise ?? member;
  // Of the family at which others reach the host: a socket for IPv6 gets nothing by IPv4.
  const any = isIP(host) === 6 ? ANY_ADDRESS.ipv6 : ANY_ADDRESS.ipv4;
  const given = bind === undefined || isWildcard(bind.host) ? undefined : bind.host;
  const own = bind === undefined && isHere(member) ? member : any;
  // Of two networks, the ports answer only on the one that they are bound to. Behind NAT, others do not reach the
  // address that they are bound to.
  const contact = advertise ?? (given !== undefined && isHere(member) ? given : member);
  return {
    host,
    listen: { host: given ?? own, port: bind?.port ?? DEFAULT_PROBE_PORT },
    contact: isLoopback(contact) && !isLoopback(member) ? undefined : contact,
  };
}

/**
 * Whether the Consul agent runs on this host. Either of its addresses proves it: behind 1:1 NAT, the host does not have
 * the member address. Never rejects.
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

/** Reports if the host loses the address of its Consul agent. Behind 1:1 NAT it never has it, and nothing is reported. */
export class AddressWatch {
  #member: string | undefined;
  #wasHere = false;

  constructor(
    private readonly problems: Pick<OwnProblems, "set">,
    private readonly isHere: (address: string) => Promise<boolean> = canBind,
  ) {}

  /** `member`: the agent's address in its gossip pool, or undefined before the agent has answered. */
  async check(member: string | undefined): Promise<void> {
    if (member === undefined) return;
    const isHere = await this.isHere(member);
    this.#wasHere = isHere || (this.#wasHere && member === this.#member);
    this.#member = member;
    this.problems.set("address", this.#wasHere && !isHere ? member : undefined);
  }
}

/** Unlike isOnThisHost(), this also finds the address of an interface without a carrier. It sends nothing. */
function canBind(address: string): Promise<boolean> {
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
