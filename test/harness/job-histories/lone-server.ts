/** Runs a server of Nomad 1.11.3 without Consul and without a real client. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { NomadAgent } from "../../../src/dev/agents/nomad-agent.js";
import { defaultAddressing, type NodeEndpoints, reservePorts } from "../../../src/dev/ports.js";
import { withoutClusterVariables } from "../../../src/dev/local-cluster.js";
import { eventually, TEST_FIRST_SHIFT, testRunFolder } from "../cluster.js";
import { newerNomad } from "../job-lab.js";
import { connectRpc, type NomadRpc } from "../nomad-rpc.js";

/** Sends a GET below /v1/, or a PUT if there is a body. */
export type NomadApi = <T>(path: string, body?: object) => Promise<T>;

export interface LoneServer {
  url: string;
  api: NomadApi;
  /** Opens a connection for an imitated client. */
  dial: () => NomadRpc;
}

const CONFIG = {
  // Imitated clients send no heartbeats, and the deployment watchers of all jobs share one limit.
  server: { heartbeat_grace: "24h", enable_event_broker: false, deploy_query_rate_limit: 10_000 },
  limits: { http_max_conns_per_client: 0, rpc_max_conns_per_client: 0 },
};

export async function withLoneServer<T>(use: (server: LoneServer) => Promise<T>): Promise<T> {
  const { path: binary } = await newerNomad();
  const reserved = await reservePorts(1, defaultAddressing(), TEST_FIRST_SHIFT);
  const { address, ports } = reserved.endpoints[0] as NodeEndpoints;
  const run = testRunFolder();
  const folder = join(run.path, "server");
  mkdirSync(folder);
  const agent = new NomadAgent({
    nodeName: "server",
    datacenter: "dc1",
    address,
    ports,
    bootstrapExpect: 1,
    client: false,
    serverSerf: [],
    serverRpc: [],
    consul: { address: `${address}:${ports.consulHttp}`, auto_advertise: false, server_auto_join: false },
    binary,
    folder,
    host: { run, env: withoutClusterVariables(process.env) },
    extraConfig: CONFIG,
  });
  try {
    await agent.start();
    await agent.waitReady();
    const api = apiAt(agent.httpUrl);
    // A client can register only once the new leader has a key to sign its identity.
    await eventually(async () => (await api<object[]>("operator/keyring/keys")).length > 0);
    return await use({ url: agent.httpUrl, api, dial: () => connectRpc(address, ports.nomadRpc) });
  } finally {
    await agent.stop();
    await run.remove();
    reserved.release();
  }
}

function apiAt(url: string): NomadApi {
  return async <T>(path: string, body?: object) => {
    const response = await fetch(`${url}/v1/${path}`, body && { method: "PUT", body: JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${text}`);
    return JSON.parse(text || "null") as T;
  };
}
