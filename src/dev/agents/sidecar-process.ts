/** Runs `hypercore sidecar` as a child process, from bin/run.js as a user would. */
import { join } from "node:path";
import { ManagedService, type NodeSpec } from "./managed-service.js";
import { projectRoot } from "../../runtime/project-root.js";

export interface SidecarSpec extends NodeSpec {
  ports: { sidecarGrpc: number; sidecarHttp: number; sidecarProbe: number };
  /** The address (host:port) of the node's Consul agent. */
  consulAddr: string;
  /**
   * The address (host:port) of the node's Nomad agent. It is set even without Nomad, so that the sidecar does not use
   * another Nomad on this machine.
   */
  nomadAddr: string;
  /** Additional flags for `hypercore sidecar`. `env` holds additional environment variables. */
  args?: readonly string[];
  env?: Readonly<Record<string, string>>;
  /** Additional flags for Node.js itself. */
  execArgv?: readonly string[];
}

/** The memory settings of an installed sidecar, as in nomad/jobs/sidecar.nomad.hcl and the systemd unit. */
const INSTALLED_MEMORY_ENV = { NODE_OPTIONS: "--max-semi-space-size=2 --v8-pool-size=1", MALLOC_ARENA_MAX: "1" };

export class SidecarProcess extends ManagedService {
  readonly httpAddr: string;
  readonly grpcAddr: string;
  /** A test can point this to another release before a restart. */
  project = projectRoot();

  constructor(spec: SidecarSpec) {
    const { address, ports, args = [], execArgv = [] } = spec;
    const [grpcAddr, httpAddr] = [`${address}:${ports.sidecarGrpc}`, `${address}:${ports.sidecarHttp}`];
    super({
      ...spec,
      name: `sidecar ${spec.nodeName}`,
      env: {
        ...INSTALLED_MEMORY_ENV,
        CONSUL_HTTP_ADDR: spec.consulAddr,
        NOMAD_ADDR: `http://${spec.nomadAddr}`,
        ...spec.env,
      },
      command: () => [
        process.execPath,
        ...execArgv,
        join(this.project, "bin", "run.js"),
        "sidecar",
        `--state-dir=${this.dataFolder}`,
        `--grpc-bind-addr=${grpcAddr}`,
        `--http-bind-addr=${httpAddr}`,
        `--probe-bind-addr=${address}:${ports.sidecarProbe}`,
        ...args,
      ],
    });
    this.grpcAddr = grpcAddr;
    this.httpAddr = httpAddr;
  }

  /** The path of the token that authorizes API calls that change something. */
  get apiTokenFile(): string {
    return join(this.dataFolder, "api.token");
  }

  /** The sidecar's state directory, with its key, epoch and pins. A restart keeps it unless `wipe` is set. */
  get stateFolder(): string {
    return this.dataFolder;
  }

  protected async isReady(signal: AbortSignal): Promise<boolean> {
    const response = await this.request("/readyz", { signal });
    await response.body?.cancel();
    return response.ok;
  }
}
