/** Starts one real Consul server for the contract tests, with production timings and its own ports. */
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { promisify } from "node:util";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import { reservePorts } from "../../src/dev/ports.js";
import type { Progress } from "../../src/dev/progress.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { type ConnectOptions, type ConsulConnection, connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import { eventually } from "../harness/cluster.js";

/** This timeout is long because Consul may have to be built first, which takes minutes. */
export const AGENT_START_TIMEOUT_MS = 900_000;

const SILENT: Progress = { note: () => {}, step: () => ({ update: () => {}, done: () => {}, fail: () => {} }) };

export interface OneAgent {
  agent: ConsulAgent;
  folder: string;
  /** This port is reserved for an HTTPS listener that a test can configure. */
  httpsPort: number;
  /**
   * Creates a client from CONSUL_* variables. CONSUL_HTTP_ADDR defaults to this agent, and stop() closes the client.
   */
  connect(env?: Record<string, string>, options?: ConnectOptions): ConsulConnection;
  consul(...args: string[]): Promise<string>;
  stop(): Promise<void>;
}

/**
 * Returns a test's additions to the agent's configuration. It can use the directory, the HTTPS port and the `consul`
 * command.
 */
export type ExtraConfig = (
  place: Pick<OneAgent, "folder" | "httpsPort" | "consul">,
) => Promise<Record<string, unknown>> | Record<string, unknown>;

export async function startOneAgent(extra: ExtraConfig = () => ({})): Promise<OneAgent> {
  const binary = await findBinary("consul", { env: process.env, progress: SILENT });
  // The ports are far from those that `hypercore dev` tries first.
  const ports = await reservePorts(1, "addresses", 14);
  const run = RunFolder.create("ibrl-consul-test");
  const [endpoint] = ports.endpoints;
  if (endpoint === undefined) throw new Error("no ports were reserved");
  const httpsPort = endpoint.ports.sidecarGrpc;
  const consul = async (...args: string[]) => (await promisify(execFile)(binary.path, args, { cwd: run.path })).stdout;
  const extraConfig = await extra({ folder: run.path, httpsPort, consul });
  const { acl } = extraConfig as { acl?: { tokens: { initial_management: string } } };
  const agent = new ConsulAgent({
    nodeName: "contract-1",
    address: endpoint.address,
    ports: endpoint.ports,
    bootstrapExpect: 1,
    retryJoin: [],
    gossipKey: randomBytes(32).toString("base64"),
    datacenter: "dc1",
    binary,
    folder: join(run.path, "agent"),
    host: { run, env: { PATH: process.env["PATH"] ?? "" } },
    extraConfig,
  });
  const connections: ConsulConnection[] = [];
  const stop = async () => {
    for (const connection of connections) connection.close();
    await agent.stop();
    await run.remove();
    ports.release();
  };
  try {
    await agent.start();
    await agent.waitReady();
    if (acl !== undefined) {
      // A new leader creates the management token and registers its own node a moment after its election.
      const access = ["-http-addr", agent.httpAddr, "-token", acl.tokens.initial_management];
      await eventually(async () => (await consul("catalog", "nodes", ...access)).includes(agent.nodeName));
    }
  } catch (error) {
    await stop();
    throw error;
  }
  const connect = (env: Record<string, string> = {}, options: ConnectOptions = {}) => {
    const connection = connectConsul(consulSettingsFrom({ CONSUL_HTTP_ADDR: agent.httpAddr, ...env }), options);
    connections.push(connection);
    return connection;
  };
  return { agent, folder: run.path, httpsPort, connect, consul, stop };
}
