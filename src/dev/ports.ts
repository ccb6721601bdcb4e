/** Chooses the ports of a local cluster. If one of them is in use, the whole set is shifted. */
import { createSocket } from "node:dgram";
import { type EventEmitter, once } from "node:events";
import { createServer, type Server } from "node:net";
import { DevError } from "./dev-error.js";

/**
 * Says how the nodes of a local cluster avoid port conflicts. With "addresses" (Linux, where all of 127/8 is local),
 * node i listens on 127.0.0.i and all nodes use the same ports. With "ports", all listen on 127.0.0.1, and each node's
 * ports are 100 above those of the previous node.
 */
export type Addressing = "addresses" | "ports";

export interface NodePorts extends Record<keyof typeof DEFAULT_PORTS, number> {
  /** The inclusive range of ports that Nomad gives to workloads. It overlaps no other node's range. */
  nomadDynamic: { from: number; to: number };
}

export interface NodeEndpoints {
  /** The node's IP address, without a port. */
  address: string;
  ports: NodePorts;
}

/** The first set uses the default ports of Consul, Nomad and the sidecar, so that commands need no variables. */
const DEFAULT_PORTS = {
  consulHttp: 8500,
  consulDns: 8600,
  consulRpc: 8300,
  consulSerf: 8301,
  sidecarGrpc: 8000,
  sidecarHttp: 8001,
  /** The UDP port of the STAMP reflector. */
  sidecarProbe: 8862,
  nomadHttp: 4646,
  nomadRpc: 4647,
  nomadSerf: 4648,
};
/**
 * With "ports" addressing each node adds 100 to these base ports, so they must differ modulo 100. The exception is 8000
 * and 8500, which would collide from the sixth node on.
 */
const SINGLE_ADDRESS_PORTS = { ...DEFAULT_PORTS, consulDns: 8553, consulRpc: 8530, consulSerf: 8531 };
const MAX_NODES = { addresses: 60, ports: 5 };
const UDP_PORTS = ["consulDns", "consulSerf", "nomadSerf", "sidecarProbe"] as const;

const PORT_SET_SPACING = 1_000;
/**
 * With this many shifts, the highest port set ends below 29000, where Nomad's dynamic port ranges start. Those ranges
 * end below Linux's ephemeral ports (32768).
 */
export const MAX_PORT_SET_SHIFTS = 19;
const FIRST_DYNAMIC_PORT = 29_000;
const DYNAMIC_PORTS_PER_SET = 150;
/**
 * The owner of a port set listens on this port (plus the shift) as a lock, which the kernel releases if the owner dies.
 */
const LOCK_PORT = 8_999;

export function defaultAddressing(): Addressing {
  return process.platform === "linux" ? "addresses" : "ports";
}

/**
 * Returns where each node listens in the port set `shift`, where 0 is the default set. Throws `bad-option` if the
 * cluster is too large for the addressing.
 */
export function nodeEndpoints(nodes: number, addressing: Addressing, shift = 0): NodeEndpoints[] {
  const maxNodes = MAX_NODES[addressing];
  if (!Number.isInteger(nodes) || nodes < 1 || nodes > maxNodes) {
    throw new DevError(
      "bad-option",
      `With --addressing ${addressing}, a local cluster has 1 to ${maxNodes} nodes, not ${nodes}`,
    );
  }
  const width = Math.floor(DYNAMIC_PORTS_PER_SET / nodes);
  return Array.from({ length: nodes }, (_, index) => {
    const base = addressing === "addresses" ? DEFAULT_PORTS : SINGLE_ADDRESS_PORTS;
    const moved = shift * PORT_SET_SPACING + (addressing === "addresses" ? 0 : index * 100);
    const from = FIRST_DYNAMIC_PORT + shift * DYNAMIC_PORTS_PER_SET + index * width;
    const ports = Object.fromEntries(
      Object.entries(base).map(([role, port]) => [role, port + moved]),
    ) as typeof DEFAULT_PORTS;
    return {
      address: addressing === "addresses" ? `127.0.0.${index + 1}` : "127.0.0.1",
      ports: { ...ports, nomadDynamic: { from, to: from + width - 1 } },
    };
  });
}

export interface PortSet {
  shift: number;
  endpoints: NodeEndpoints[];
  /** The busy address that ruled out each earlier set, such as "127.0.0.1:8500". */
  taken: string[];
  release(): void;
}

/**
 * Reserves the first port set that is entirely free, starting at set `firstShift`, until the caller releases it.
 * Rejects with `no-free-ports` if there is none.
 */
export async function reservePorts(nodes: number, addressing: Addressing, firstShift = 0): Promise<PortSet> {
  const taken: string[] = [];
  for (let shift = firstShift; shift <= MAX_PORT_SET_SHIFTS; shift += 1) {
    const endpoints = nodeEndpoints(nodes, addressing, shift);
    const guardPort = LOCK_PORT + shift * PORT_SET_SPACING;
    const guard = await listen("127.0.0.1", guardPort);
    if (guard === null) {
      taken.push(`127.0.0.1:${guardPort} (another local cluster)`);
      continue;
    }
    const busy = await firstBusyAddress(endpoints);
    if (busy === null) return { shift, endpoints, taken, release: () => guard.close() };
    guard.close();
    taken.push(busy);
  }
  throw new DevError("no-free-ports", `No set of ports is free. In use: ${taken.join(", ")}`);
}

async function firstBusyAddress(endpoints: readonly NodeEndpoints[]): Promise<string | null> {
  for (const { address, ports } of endpoints) {
    for (const [role, port] of Object.entries(ports)) {
      if (typeof port !== "number") continue;
      const server = await listen(address, port);
      if (server === null) return `${address}:${port}`;
      await new Promise((resolve) => server.close(resolve));
      if (UDP_PORTS.some((udp) => udp === role) && !(await isUdpFree(address, port))) return `${address}:${port}/udp`;
    }
  }
  return null;
}

/** Returns a listening TCP server, or null if the port is in use. */
async function listen(host: string, port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy()).listen({ host, port, exclusive: true });
  server.unref();
  return (await isBound(server)) ? server : null;
}

async function isUdpFree(address: string, port: number): Promise<boolean> {
  const socket = createSocket("udp4").bind({ address, port, exclusive: true });
  try {
    return await isBound(socket);
  } finally {
    await once(socket.close(), "close");
  }
}

/** Waits for the bind, and returns false if the port is in use. Any other error is thrown. */
async function isBound(socket: EventEmitter): Promise<boolean> {
  try {
    await once(socket, "listening");
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EADDRINUSE") return false;
    throw error;
  }
}
