/**
 * Registers clients with a real Nomad server over its MessagePack RPC, as a client agent does. They run nothing, but the
 * scheduler treats them like any other, and 300 of them fit on one machine.
 */
import { connect } from "node:net";
import { decodeMultiStream, encode } from "@msgpack/msgpack";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import { startTestCluster, stopTestCluster } from "../../test/harness/cluster.js";

/** Each client has this many MHz and MB, so that the measured jobs do not change how full it is. */
export const CLIENT_SIZE = 1_000_000;
/** The first byte of a connection selects the protocol. */
const PLAIN_RPC = 0x01;

export interface MockClient {
  id: string;
  datacenter: string;
  meta: Record<string, string>;
}

export interface MockedServer {
  nomad: NomadAgent;
  version: string;
  register: (clients: readonly MockClient[]) => Promise<void>;
}

/** Runs a Nomad server for the time of `use`. */
export async function withServer<T>(use: (server: MockedServer) => Promise<T>, signal: AbortSignal): Promise<T> {
  // The mock clients send no heartbeats.
  const nomadConfig = () => ({ server: { heartbeat_grace: "24h", enable_event_broker: false } });
  const cluster = await startTestCluster({ nodes: 1, sidecars: false, nomad: true, nomadConfig, signal });
  try {
    const [server] = cluster.nodes;
    if (!server?.nomad) throw new Error("the cluster has no Nomad");
    const { nomad, address, ports } = server;
    const version = cluster.nomadBinary?.version ?? "";
    return await use({ nomad, version, register: (clients) => registerClients(address, ports.nomadRpc, clients) });
  } finally {
    await stopTestCluster(cluster);
  }
}

export function groupOf(count: number, size: number, blocks: object) {
  const task = { Name: "idle", Driver: "raw_exec", Resources: { CPU: size, MemoryMB: size } };
  return { Name: `count-${count}`, Count: count, Update: { MaxParallel: 0 }, Tasks: [task], ...blocks };
}

async function registerClients(host: string, port: number, clients: readonly MockClient[]): Promise<void> {
  const socket = connect({ host, port, noDelay: true });
  const responses = decodeMultiStream(socket);
  const call = async (ServiceMethod: string, request: object) => {
    socket.write(encode({ ServiceMethod, Seq: 0 }));
    socket.write(encode({ Region: "global", ...request }));
    const header = (await responses.next()).value as { Error: string };
    if (header.Error !== "") throw new Error(`${ServiceMethod}: ${header.Error}`);
    await responses.next();
  };
  try {
    socket.write(Uint8Array.of(PLAIN_RPC));
    for (const node of clients.map(nodeOf)) {
      await call("Node.Register", { Node: node });
      await call("Node.UpdateStatus", { NodeID: node.ID, Status: "ready", AuthToken: node.SecretID });
    }
  } finally {
    socket.destroy();
  }
}

function nodeOf({ id, datacenter, meta }: MockClient) {
  return {
    ID: id,
    // A client can register again, with other metadata, only if its secret stays the same.
    SecretID: id,
    Name: id,
    Datacenter: datacenter,
    NodePool: "default",
    Attributes: { "kernel.name": "linux", "nomad.version": "1.6.3", "driver.raw_exec": "1" },
    Meta: meta,
    NodeResources: {
      Cpu: { CpuShares: CLIENT_SIZE, TotalCpuCores: 1, ReservableCpuCores: [0] },
      Memory: { MemoryMB: CLIENT_SIZE },
      Disk: { DiskMB: CLIENT_SIZE },
      Networks: [{ Mode: "host", Device: "lo" }],
    },
  };
}
