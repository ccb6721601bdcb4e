/**
 * The ports of a local cluster. If one of them is in use, the whole set is moved.
 * "addresses" (Linux, where all of 127/8 is local): node i listens on 127.0.0.i, every node on the same ports.
 * "ports" (elsewhere): all nodes on 127.0.0.1, node i on the ports of node 1 + 100·(i − 1).
 */
import { createSocket } from "node:dgram";
import { type EventEmitter, once } from "node:events";
import { createServer, type Server } from "node:net";
import { DevError } from "./dev-error.js";

export type Addressing = "addresses" | "ports";

export interface NodePorts extends Record<keyof typeof DEFAULTS, number> {
  /** Given to workloads; no other node's range overlaps. Inclusive. */
  nomadDynamic: { from: number; to: number };
}

export interface NodeEndpoints {
  /** Without a port. */
  address: string;
  ports: NodePorts;
}

/** The default ports of Consul, Nomad and the sidecar: if they are free, no variable has to be set. */
const DEFAULTS = {
  consulHttp: 8500,
  consulDns: 8600,
  consulRpc: 8300,
  consulSerf: 8301,
  sidecarGrpc: 8000,
  sidecarHttp: 8001,
  /** UDP: the STAMP reflector. */
  sidecarProbe: 8862,
  nomadHttp: 4646,
  nomadRpc: 4647,
  nomadSerf: 4648,
};
/** For "ports": these stay different modulo 100, except 8000 and 8500, which collide from the sixth node on. */
const SPREAD = { ...DEFAULTS, consulDns: 8553, consulRpc: 8530, consulSerf: 8531 };
const MAX_NODES = { addresses: 60, ports: 5 };
const UDP_PORTS = ["consulDns", "consulSerf", "nomadSerf", "sidecarProbe"] as const;

const SHIFT = 1_000;
/**
 * The highest set ends below 29000, where the dynamic ranges start, which end below Linux's ephemeral ports (32768).
 */
export const MAX_SHIFTS = 19;
const DYNAMIC_FROM = 29_000;
const DYNAMIC_PER_SET = 150;
/** Held open on 127.0.0.1 by the owner of a set: the kernel's own lock, released when the owner dies. */
const GUARD = 8_999;

export function defaultAddressing(): Addressing {
  return process.platform === "linux" ? "addresses" : "ports";
}

/**
 * Where each node listens in the set `shift` (0 is the default set). Rejects a cluster too large for the addressing
 * with `bad-option`.
 */
export function nodeEndpoints(nodes: number, addressing: Addressing, shift = 0): NodeEndpoints[] {
  const most = MAX_NODES[addressing];
  if (!Number.isInteger(nodes) || nodes < 1 || nodes > most) {
    throw new DevError(
      "bad-option",
      `With --addressing ${addressing}, a local cluster has 1 to ${most} nodes, not ${nodes}`,
    );
  }
  const width = Math.floor(DYNAMIC_PER_SET / nodes);
  return Array.from({ length: nodes }, (_, index) => {
    const base = addressing === "addresses" ? DEFAULTS : SPREAD;
    const moved = shift * SHIFT + (addressing === "addresses" ? 0 : index * 100);
    const from = DYNAMIC_FROM + shift * DYNAMIC_PER_SET + index * width;
    const ports = Object.fromEntries(
      Object.entries(base).map(([role, port]) => [role, port + moved]),
    ) as typeof DEFAULTS;
    return {
      address: addressing === "addresses" ? `127.0.0.${index + 1}` : "127.0.0.1",
      ports: { ...ports, nomadDynamic: { from, to: from + width - 1 } },
    };
  });
}

export interface PortSet {
  shift: number;
  endpoints: NodeEndpoints[];
  /** "127.0.0.1:8500": what made an earlier set unusable, one for each. */
  taken: string[];
  release(): void;
}

/**
 * The first set from `firstShift` up of which every port is free; it stays this process's until released. Rejects with
 * `no-free-ports`.
 */
export async function reservePorts(nodes: number, addressing: Addressing, firstShift = 0): Promise<PortSet> {
  const taken: string[] = [];
  for (let shift = firstShift; shift <= MAX_SHIFTS; shift += 1) {
    const endpoints = nodeEndpoints(nodes, addressing, shift);
    const guardPort = GUARD + shift * SHIFT;
    const guard = await listen("127.0.0.1", guardPort);
    if (guard === null) {
      taken.push(`127.0.0.1:${guardPort} (another local cluster)`);
      continue;
    }
    const busy = await firstBusy(endpoints);
    if (busy === null) return { shift, endpoints, taken, release: () => guard.close() };
    guard.close();
    taken.push(busy);
  }
  throw new DevError("no-free-ports", `No set of ports is free. In use: ${taken.join(", ")}`);
}

async function firstBusy(endpoints: readonly NodeEndpoints[]): Promise<string | null> {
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

/** Null if the port is in use. */
async function listen(host: string, port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy()).listen({ host, port, exclusive: true });
  server.unref();
  return (await isBound(server)) ? server : null;
}

async function isUdpFree(address: string, port: number): Promise<boolean> {
  const socket = createSocket("udp4").bind({ address, port, exclusive: true });
  const isFree = await isBound(socket);
  if (isFree) await once(socket.close(), "close");
  return isFree;
}

/** False if the port is in use. Any other error is thrown. */
async function isBound(socket: EventEmitter): Promise<boolean> {
  try {
    await once(socket, "listening");
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EADDRINUSE") return false;
    throw error;
  }
}
