/**
 * Runs a real Nomad agent as server, client or both. Its unusual settings let several agents share one machine without
 * root, and keep them away from the machine's containers and firewall.
 */
import { cpus } from "node:os";
import { join } from "node:path";
import type { SecuredFetch } from "./security.js";
import { type AgentSpec, ManagedService } from "./managed-service.js";
import { cgroupParent } from "./nomad-leftovers.js";
import type { NodePorts } from "../ports.js";
import * as json from "../../base/json/json-fields.js";

/** The settings of a Nomad agent. `extraConfig` uses Nomad's JSON configuration syntax. */
export interface NomadAgentSpec extends AgentSpec {
  ports: Pick<NodePorts, "nomadHttp" | "nomadRpc" | "nomadSerf" | "nomadDynamic">;
  client: boolean;
  /** The servers' Serf addresses, which other servers join. Clients connect to `serverRpc`. */
  serverSerf: readonly string[];
  serverRpc: readonly string[];
  /** The `consul` block of the agent's configuration. */
  consul: Readonly<Record<string, unknown>>;
  binary: string;
  /** The chroot of the exec driver's tasks (exec-chroot.ts). If it is undefined, Nomad uses its default. */
  chroot?: Readonly<Record<string, string>> | undefined;
  /** The task drivers to allow besides exec and raw_exec. */
  drivers?: readonly OptionalDriver[] | undefined;
  /** Requests go through this function if `extraConfig` enables TLS for HTTP. */
  access?: SecuredFetch | undefined;
}

export const OPTIONAL_DRIVERS = ["docker", "java", "qemu"] as const;
export type OptionalDriver = (typeof OPTIONAL_DRIVERS)[number];

/** No engine can listen at this address. */
export const NO_DOCKER_HOST = "unix:///dev/null";
/** By default, the driver removes the running containers of every other Nomad client, and images that a task has used. */
const DOCKER_WITHOUT_GC = { gc: [{ image: false, dangling_containers: [{ enabled: false }] }] };

/** These wait for metadata services, and the one for AWS stops the agent if AWS_CA_BUNDLE is set. */
const CLOUD_FINGERPRINTERS = ["env_aws", "env_gce", "env_azure", "env_digitalocean"];
/** Without these, Nomad places no job that would add a bridge and firewall rules, or share those of a real client. */
const NETWORK_FINGERPRINTERS = ["bridge", "cni"];

/** A task in a chroot cannot reach the agent's TMPDIR. The list replaces Nomad's own, so it repeats the secrets. */
const HIDDEN_FROM_TASKS = [
  "TMPDIR",
  "AWS_ACCESS_KEY_ID",
  "AWS_SECRET_ACCESS_KEY",
  "AWS_SESSION_TOKEN",
  "AWS_METADATA_URL",
  "GOOGLE_APPLICATION_CREDENTIALS",
  "GOOGLE_OAUTH_ACCESS_TOKEN",
];
/** A socket's path has at most 103 bytes on macOS, of which Nomad needs 17 for the name. */
const MAX_TMPDIR_BYTES = 86;

const MIN_CORE_MHZ = 2_000;

/** Nomad finds about 28 MHz in all on Apple's M4, and none on some virtual machines, so that no workload would fit. */
function totalComputeMhz(): number {
  return cpus().reduce((sum, { speed }) => sum + Math.max(speed, MIN_CORE_MHZ), 0);
}

export class NomadAgent extends ManagedService {
  readonly httpAddr: string;

  constructor(private readonly spec: NomadAgentSpec) {
    const files = ["config.json", "extra.json"].flatMap((file) => ["-config", join(spec.folder, file)]);
    // Each task has two sockets in TMPDIR, which a killed agent leaves behind.
    const { path } = spec.host.run;
    const env = Buffer.byteLength(path) <= MAX_TMPDIR_BYTES ? { TMPDIR: path } : {};
    super({ ...spec, env, name: `nomad ${spec.nodeName}`, command: () => [spec.binary, "agent", ...files] });
    this.httpAddr = `${spec.address}:${spec.ports.nomadHttp}`;
  }

  /** The agent is ready when there is a leader and, for a client, the servers report its node as ready. */
  protected async isReady(signal: AbortSignal): Promise<boolean> {
    if ((await this.getJson("/v1/status/leader", signal)) === "") return false;
    if (!this.spec.client) return true;
    // With ACLs, the list of nodes needs a token, which does not exist before the first start.
    if (this.spec.extraConfig?.["acl"] !== undefined) {
      const health = await this.getJson("/v1/agent/health?type=client", signal);
      return json.property("client.ok", json.boolean).read(health);
    }
    const node = json.object({ Name: json.string, Status: json.string });
    const nodes = json.array(node).read(await this.getJson("/v1/nodes", signal));
    const name = this.spec.extraConfig?.["name"] ?? this.spec.nodeName;
    return nodes.some(({ Name, Status }) => Name === name && Status === "ready");
  }

  protected override configFiles() {
    return { "config.json": this.#config(), "extra.json": this.spec.extraConfig ?? {} };
  }

  /** Returns whether the agent has the web UI. A Nomad built from source serves only a placeholder. */
  async hasWebPage(): Promise<boolean> {
    return (await this.getText("/ui/")).includes("/ui/assets/");
  }

  #config(): Record<string, unknown> {
    const { nodeName, datacenter, address, ports, bootstrapExpect, client, serverSerf, serverRpc, chroot } = this.spec;
    const { drivers = [], host } = this.spec;
    const hasOwnNetwork = host.prefix !== undefined;
    // Nomad lists the engine's containers at its start, even if the driver is not allowed.
    const docker = drivers.includes("docker") ? DOCKER_WITHOUT_GC : { endpoint: NO_DOCKER_HOST };
    return {
      name: nodeName,
      datacenter,
      data_dir: this.dataFolder,
      bind_addr: address,
      advertise: { http: address, rpc: address, serf: address },
      ports: { http: ports.nomadHttp, rpc: ports.nomadRpc, serf: ports.nomadSerf },
      disable_update_check: true,
      // Without this setting, the API has no CPU and memory values for tasks (seen with Nomad 1.10.5).
      telemetry: { publish_allocation_metrics: true },
      consul: this.spec.consul,
      server: {
        enabled: bootstrapExpect !== null,
        // After an election, the new leader waits this long before it marks unresponsive clients as down. The default
        // of 5 min delays failover if the leader's own node has failed. Clients send a heartbeat at least every 20 s.
        ...(bootstrapExpect !== null && {
          bootstrap_expect: bootstrapExpect,
          raft_multiplier: 1,
          failover_heartbeat_ttl: "25s",
        }),
        server_join: { retry_join: serverSerf, retry_interval: "1s" },
      },
      client: {
        enabled: client,
        servers: serverRpc,
        network_interface: process.platform === "linux" ? "lo" : "lo0",
        cpu_total_compute: totalComputeMhz(),
        min_dynamic_port: ports.nomadDynamic.from,
        max_dynamic_port: ports.nomadDynamic.to,
        // Before Nomad 1.7, each agent gets its own parent group, which is deleted at the end.
        cgroup_parent: cgroupParent(host.run.path, nodeName),
        ...(chroot && { chroot_env: chroot }),
        options: {
          "fingerprint.denylist": [...CLOUD_FINGERPRINTERS, ...(hasOwnNetwork ? [] : NETWORK_FINGERPRINTERS)].join(","),
          "driver.allowlist": ["exec", "raw_exec", ...drivers].join(","),
          "env.denylist": HIDDEN_FROM_TASKS.join(","),
        },
      },
      plugin: [{ raw_exec: [{ config: [{ enabled: true }] }] }, { docker: [{ config: [docker] }] }],
    };
  }
}
