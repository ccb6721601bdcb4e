/**
 * Prepares the last node for `hypercore dev --job` and `--try-job`. That node has no sidecar process, and its Nomad
 * client is set up so that the job of `hypercore install` can run there. This needs root on Linux, because of
 * Nomad's exec driver.
 */
import { execFileSync } from "node:child_process";
import { chownSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { varFile } from "../../agents/nomad/admin/var-file.js";
import * as json from "../../base/json/json-fields.js";
import { execute } from "../binaries/program.js";
import { DevError } from "../dev-error.js";
import type { NodeEndpoints } from "../ports.js";
import { projectRoot } from "../../runtime/project-root.js";
import { execChroot, nodeJsLibraries } from "./exec-chroot.js";
import { packTarball, serveTarball } from "./job-tarball.js";
import type { NomadAgent } from "./nomad-agent.js";
import { nomadCommandPath } from "./nomad-command.js";
import { waitFor } from "./readiness.js";

/** The node on which the sidecar's Nomad job is to run. */
interface JobNode extends NodeEndpoints {
  name: string;
  consul: { httpUrl: string };
  nomad: NomadAgent | null;
}

export const SIDECAR_JOB_FILE = "nomad/jobs/sidecar.nomad.hcl";
const JOB_READY_TIMEOUT_MS = 180_000;

const driver = json.object({ Healthy: json.boolean, HealthDescription: json.text });
const listedClients = json.array(
  json.object({
    ID: json.text,
    Name: json.text,
    exec: json.at("Drivers", json.lenient(json.property("exec", driver))),
  }),
);

/** Throws DevError if the flag cannot work with these options or on this machine. */
export function checkJobNode(flag: string, { nodes, nomad }: { nodes: number; nomad: boolean }): void {
  if (!nomad) throw new DevError("bad-option", `${flag} needs Nomad. Leave out --no-nomad.`);
  if (process.platform !== "linux" || process.geteuid?.() !== 0)
    throw new DevError("bad-option", `${flag} needs root on Linux, because the job uses Nomad's exec driver.`);
  if (nodes < 2) throw new DevError("bad-option", `${flag} needs at least 2 nodes: the last one has no sidecar.`);
}

/** Creates the host volume in the node's directory. Returns the additions to Nomad's `client` block. */
export function prepareJobClient(nodeFolder: string, price: string | undefined): Record<string, unknown> {
  const path = join(nodeFolder, "job-state");
  mkdirSync(path, { recursive: true, mode: 0o700 });
  const [uid = 0, gid = 0] = ["-u", "-g"].map((flag) =>
    Number(execFileSync("id", [flag, "nobody"], { encoding: "utf8" })),
  );
  chownSync(path, uid, gid);
  return {
    // Nomad's JSON syntax expects labelled blocks as lists.
    host_volume: [{ "hypercore-ibrl-state": [{ path }] }],
    chroot_env: execChroot(nodeJsLibraries()),
    ...(price !== undefined && { meta: { ibrl_price: price } }),
  };
}

/**
 * Writes the job's variable file, and returns its path. The file names a tarball of this program, which is served until
 * the signal aborts. An upload would need the dynamic host volumes of Nomad 1.10. Rejects with DevError if the job
 * could not run.
 */
export async function writeJobVariables(runFolder: string, node: JobNode, signal: AbortSignal): Promise<string> {
  const { name, address, ports, consul, nomad } = node;
  if (nomad === null) throw new DevError("not-ready", `${name} has no Nomad agent`);
  const clients = listedClients.read(await nomad.getJson("/v1/nodes", signal));
  const exec = clients.find(({ Name }) => Name === name)?.exec;
  if (exec?.Healthy === false)
    throw new DevError(
      "not-ready",
      `Nomad's exec driver is unhealthy (${exec.HealthDescription}). It needs cgroups mounted at /sys/fs/cgroup, ` +
        "so run this on the host or in a privileged container.",
    );
  const tarball = await serveTarball(await packTarball(projectRoot()), signal);
  const variables = {
    install: { id: "local" },
    clients: {
      namespace: "default",
      node_pool: "default",
      datacenters: ["*"],
      consul_datacenter: "dc1",
      excluded: clients.filter(({ Name }) => Name !== name).map(({ ID }) => ID),
      priority: 10,
    },
    tarballs: { [process.arch === "x64" ? "amd64" : process.arch]: tarball },
    settings: {
      CONSUL_HTTP_ADDR: consul.httpUrl,
      // The sidecar reaches Nomad over TCP, because the path of the task's socket would be too long here.
      NOMAD_ADDR: nomad.httpUrl,
      IBRL_GRPC_BIND_ADDR: `${address}:${ports.sidecarGrpc}`,
      IBRL_HTTP_BIND_ADDR: `${address}:${ports.sidecarHttp}`,
      IBRL_PROBE_BIND_ADDR: `${address}:${ports.sidecarProbe}`,
    },
    state: "volume",
    ports: { grpc: ports.sidecarGrpc, http: ports.sidecarHttp, probe: ports.sidecarProbe },
    check: { address, port: "http" },
    stagger: "30s",
  };
  const file = join(runFolder, "sidecar.vars.hcl");
  writeFileSync(file, varFile(variables));
  return file;
}

/** Submits the job with the cluster's `nomad` command, and waits until its sidecar is ready. */
export async function runSidecarJob(
  runFolder: string,
  node: JobNode,
  variableFile: string,
  signal: AbortSignal,
): Promise<void> {
  const args = ["job", "run", "-detach", `-var-file=${variableFile}`, SIDECAR_JOB_FILE];
  await execute(nomadCommandPath(runFolder), args, { cwd: projectRoot(), env: {}, signal });
  const url = `http://${node.address}:${node.ports.sidecarHttp}/readyz`;
  const isReady = async (attempt: AbortSignal) => (await fetch(url, { signal: attempt })).ok || undefined;
  await waitFor("the job's sidecar ready", isReady, { timeoutMs: JOB_READY_TIMEOUT_MS, signal });
}
