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
  /** A stopped allocation takes room on its client until the client reports that it has ended. */
  reportEnd: (allocation: { ID: string; NodeID: string }) => Promise<void>;
}

type Call = readonly [method: string, request: object];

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
    const send = (calls: readonly Call[]) => sendCalls(address, ports.nomadRpc, calls);
    return await use({
      nomad,
      version,
      register: (clients) => send(clients.flatMap(registration)),
      reportEnd: ({ ID, NodeID }) =>
        send([["Node.UpdateAlloc", { Alloc: [{ ID, NodeID, ClientStatus: "complete" }], AuthToken: NodeID }]]),
    });
  } finally {
    await stopTestCluster(cluster);
  }
}

export function groupOf(count: number, size: number, blocks: object) {
  const task = { Name: "idle", Driver: "raw_exec", Resources: { CPU: size, MemoryMB: size } };
  return { Name: `count-${count}`, Count: count, Update: { MaxParallel: 0 }, Tasks: [task], ...blocks };
}

async function sendCalls(host: string, port: number, calls: readonly Call[]): Promise<void> {
  const socket = connect({ host, port, noDelay: true });
  const responses = decodeMultiStream(socket);
  try {
    socket.write(Uint8Array.of(PLAIN_RPC));
    for (const [ServiceMethod, request] of calls) {
      socket.write(encode({ ServiceMethod, Seq: 0 }));
      socket.write(encode({ Region: "global", ...request }));
      const header = (await responses.next()).value as { Error: string };
      if (header.Error !== "") throw new Error(`${ServiceMethod}: ${header.Error}`);
      await responses.next();
    }
  } finally {
    socket.destroy();
  }
}

function registration(client: MockClient): Call[] {
  const node = nodeOf(client);
  return [
    ["Node.Register", { Node: node }],
    ["Node.UpdateStatus", { NodeID: node.ID, Status: "ready", AuthToken: node.SecretID }],
  ];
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
