/** Runs a real Consul agent with production timings. It avoids `-dev` mode, whose gossip is much faster. */
import { join } from "node:path";
import { isVersionAtLeast } from "../../base/text/version.js";
import type { Program } from "../binaries/program.js";
import type { NodeSecurity } from "./security.js";
import { type AgentSpec, ManagedService } from "./managed-service.js";
import type { NodePorts } from "../ports.js";
import { isObject } from "../../base/json/read-json.js";
import * as json from "../../base/json/json-fields.js";

export interface ConsulAgentSpec extends AgentSpec {
  ports: Pick<NodePorts, "consulHttp" | "consulDns" | "consulRpc" | "consulSerf" | "sidecarHttp">;
  /** The Serf addresses (host:port) of the servers. */
  retryJoin: readonly string[];
  /** The gossip encryption key, 32 bytes in base64. It prevents other clusters from joining by mistake. */
  gossipKey: string;
  binary: Program;
  /** The ACL and TLS setup. If it is present, the agent's HTTP port serves HTTPS. */
  security?: NodeSecurity | undefined;
}

export class ConsulAgent extends ManagedService {
  readonly nodeName: string;
  readonly httpAddr: string;
  /** The port of the agent's DNS interface, for TCP and UDP at `address`. */
  readonly dnsPort: number;
  readonly address: string;
  readonly isServer: boolean;

  constructor(private readonly spec: ConsulAgentSpec) {
    super({
      ...spec,
      name: `consul ${spec.nodeName}`,
      command: () => [spec.binary.path, "agent", "-config-file", join(spec.folder, "config.json")],
      access: spec.security?.access,
    });
    this.nodeName = spec.nodeName;
    this.address = spec.address;
    this.httpAddr = `${spec.address}:${spec.ports.consulHttp}`;
    this.dnsPort = spec.ports.consulDns;
    this.isServer = spec.bootstrapExpect !== null;
  }

  /**
   * The agent is ready when there is a leader and the catalog lists this node with its current ID. A wiped agent has a
   * new ID, which Consul accepts once the old one has failed. With ACLs but no token, only the leader can be checked.
   */
  protected async isReady(signal: AbortSignal): Promise<boolean> {
    if ((await this.getJson("/v1/status/leader", signal)) === "") return false;
    if (this.spec.extraConfig?.["acl"] !== undefined && this.spec.security === undefined) return true;
    const config = json.property("Config", json.object({ NodeID: json.string, NodeName: json.string }));
    const { NodeID, NodeName } = config.read(await this.getJson("/v1/agent/self", signal));
    const known = await this.getJson(`/v1/catalog/node/${NodeName}`, signal);
    return json.property("Node.ID", json.equals(NodeID)).read(known ?? {});
  }

  protected override configFiles() {
    const { address, ports, bootstrapExpect, security, binary, extraConfig = {} } = this.spec;
    const config: Record<string, unknown> = {
      node_name: this.nodeName,
      datacenter: this.spec.datacenter,
      data_dir: this.dataFolder,
      server: this.isServer,
      ...(bootstrapExpect !== null && { bootstrap_expect: bootstrapExpect }),
      bind_addr: address,
      client_addr: address,
      ports: {
        ...(security === undefined ? { http: ports.consulHttp } : { http: -1, https: ports.consulHttp }),
        dns: ports.consulDns,
        server: ports.consulRpc,
        serf_lan: ports.consulSerf,
        serf_wan: -1,
        grpc: -1,
        // Consul refuses to start with a configuration key that it does not know.
        ...(isVersionAtLeast(binary.version, "1.14") && { grpc_tls: -1 }),
      },
      encrypt: this.spec.gossipKey,
      retry_join: this.spec.retryJoin,
      retry_interval: "1s",
      // Consul recommends 1 for production. The default of 5 makes elections and failure detection five times slower.
      performance: { raft_multiplier: 1, leave_drain_time: "500ms" },
      leave_on_terminate: true,
      ...(isVersionAtLeast(binary.version, "1.9")
        ? {
            ui_config: {
              enabled: true,
              dashboard_url_templates: { service: `http://${address}:${ports.sidecarHttp}/` },
            },
          }
        : { ui: true }),
      disable_update_check: true,
      ...security?.agentConfig,
    };
    for (const [key, value] of Object.entries(extraConfig)) {
      config[key] = isObject(value) && isObject(config[key]) ? { ...config[key], ...value } : value;
    }
    return { "config.json": config };
  }
}
