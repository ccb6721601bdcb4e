/** `hypercore sidecar` as a child process: the program that a user runs, from bin/run.js. */
import { join } from "node:path";
import { ManagedService, type NodeSpec } from "./managed-service.js";
import { projectRoot } from "../project-root.js";

export interface SidecarSpec extends NodeSpec {
  ports: { sidecarGrpc: number; sidecarHttp: number; sidecarProbe: number };
  /** host:port of the Consul agent beside it. */
  consulAddr: string;
  /** host:port. Also set without Nomad, so that the sidecar does not use another Nomad on this machine. */
  nomadAddr: string;
  /** Further flags, and variables, for `hypercore sidecar`. */
  args?: readonly string[];
  env?: Readonly<Record<string, string>>;
  /** Flags for Node.js itself. */
  execArgv?: readonly string[];
}

/** As in nomad/sidecar.nomad.hcl, the unit for systemd and the image. */
const AS_INSTALLED = { NODE_OPTIONS: "--max-semi-space-size=2 --v8-pool-size=1", MALLOC_ARENA_MAX: "1" };

export class SidecarProcess extends ManagedService {
  readonly httpAddr: string;
  readonly grpcAddr: string;

  constructor(spec: SidecarSpec) {
    const { address, ports, args = [], execArgv = [] } = spec;
    const [grpcAddr, httpAddr] = [`${address}:${ports.sidecarGrpc}`, `${address}:${ports.sidecarHttp}`];
    super({
      ...spec,
      name: `sidecar ${spec.nodeName}`,
      env: { ...AS_INSTALLED, CONSUL_HTTP_ADDR: spec.consulAddr, NOMAD_ADDR: `http://${spec.nomadAddr}`, ...spec.env },
      command: () => [
        process.execPath,
        ...execArgv,
        join(projectRoot(), "bin", "run.js"),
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

  /** Contains the token for changes. */
  get apiTokenFile(): string {
    return join(this.dataFolder, "api.token");
  }

  /** Its key, epoch and pins. Kept by a restart unless wiped. */
  get stateFolder(): string {
    return this.dataFolder;
  }

  /** /readyz answers 2xx. */
  protected async isReady(signal: AbortSignal): Promise<boolean> {
    const response = await this.request("/readyz", { signal });
    await response.body?.cancel();
    return response.ok;
  }
}
