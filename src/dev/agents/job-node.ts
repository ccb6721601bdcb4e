/**
 * Prepares the last node for `hypercore dev --job` and `--try-job`. That node has no sidecar process, and its Nomad
 * client is set up so that nomad/sidecar.nomad.hcl can run there from a tarball. This needs root on Linux, because of
 * Nomad's exec driver.
 */
import { execFileSync } from "node:child_process";
import { chownSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execute } from "../binaries/program.js";
import { DevError } from "../dev-error.js";
import type { NodeEndpoints } from "../ports.js";
import { projectRoot } from "../../runtime/project-root.js";
import { execChroot, nodeJsLibraries } from "./exec-chroot.js";
import { packTarball, serveTarball } from "./job-tarball.js";
import { shellQuote, UNSET_NOMAD_ACCESS } from "./nomad-command.js";
import { waitFor } from "./readiness.js";

/** The node on which the sidecar's Nomad job is to run. */
interface JobNode extends NodeEndpoints {
  consul: { httpUrl: string };
}

const SETTINGS_FILE = "settings.json";
const JOB_READY_TIMEOUT_MS = 180_000;

/** Throws DevError if the flag cannot work with these options or on this machine. */
export function checkJobNode(flag: string, { nodes, nomad }: { nodes: number; nomad: boolean }): void {
  if (!nomad) throw new DevError("bad-option", `${flag} needs Nomad. Leave out --no-nomad.`);
  if (process.platform !== "linux" || process.geteuid?.() !== 0)
    throw new DevError("bad-option", `${flag} needs root on Linux, because the job uses Nomad's exec driver.`);
  if (nodes < 2) throw new DevError("bad-option", `${flag} needs at least 2 nodes: the last one has no sidecar.`);
}

/** Creates the host volume in the node's directory. Returns the additions to Nomad's `client` block. */
export function prepareJobClient(
  nodeFolder: string,
  address: string,
  probePort: number,
  price?: string,
): Record<string, unknown> {
  const path = join(nodeFolder, "job-state");
  mkdirSync(path, { recursive: true, mode: 0o700 });
  const settings = join(path, SETTINGS_FILE);
  writeFileSync(settings, JSON.stringify({ "probe-bind-addr": `${address}:${probePort}` }));
  const [uid = 0, gid = 0] = ["-u", "-g"].map((flag) =>
    Number(execFileSync("id", [flag, "nobody"], { encoding: "utf8" })),
  );
  for (const each of [path, settings]) chownSync(each, uid, gid);
  // Nomad's JSON syntax expects labelled blocks as lists.
  return {
    host_volume: [{ "hypercore-ibrl-state": [{ path }] }],
    chroot_env: execChroot(nodeJsLibraries()),
    ...(price !== undefined && { meta: { ibrl_price: price } }),
  };
}

/** Writes a file for the user's shell, with the `nomad` command and the job's variables for this node. Returns its path. */
export function writeJobEnvironment(
  runFolder: string,
  node: JobNode,
  nomadBinary: string,
  more: Record<string, string> = {},
): string {
  const { address, ports, consul } = node;
  const nomadUrl = `http://${address}:${ports.nomadHttp}`;
  const variables = {
    consul_http_addr: consul.httpUrl,
    consul_token_file: "",
    // The sidecar reaches Nomad over TCP, because the path of the task's socket would be too long here.
    nomad_addr: nomadUrl,
    bind_address: address,
    grpc_port: ports.sidecarGrpc,
    http_port: ports.sidecarHttp,
    probe_port: ports.sidecarProbe,
    settings_file: SETTINGS_FILE,
    ...more,
  };
  const bin = join(runFolder, "bin");
  mkdirSync(bin);
  symlinkSync(nomadBinary, join(bin, "nomad"));
  const lines = [
    `PATH=${shellQuote(bin)}:$PATH`,
    `NOMAD_ADDR=${nomadUrl}`,
    ...Object.entries(variables).map(([name, value]) => `NOMAD_VAR_${name}=${value}`),
  ];
  const file = join(runFolder, "job.env");
  writeFileSync(file, [UNSET_NOMAD_ACCESS, ...lines.map((line) => `export ${line}`), ""].join("\n"));
  return file;
}

/**
 * Submits the job with a tarball of this program, and waits until its sidecar is ready. The tarball is served until the
 * signal aborts. Returns the file of writeJobEnvironment().
 */
export async function runSidecarJob(
  runFolder: string,
  node: JobNode,
  nomadBinary: string,
  signal: AbortSignal,
): Promise<string> {
  const tarball = await serveTarball(await packTarball(projectRoot()), signal);
  const file = writeJobEnvironment(runFolder, node, nomadBinary, tarball);
  const script = `. ${shellQuote(file)} && exec nomad job run -detach nomad/sidecar.nomad.hcl`;
  await execute("/bin/sh", ["-c", script], { cwd: projectRoot(), env: {}, signal });
  const url = `http://${node.address}:${node.ports.sidecarHttp}/readyz`;
  const isReady = async (attempt: AbortSignal) => (await fetch(url, { signal: attempt })).ok || undefined;
  await waitFor("the job's sidecar ready", isReady, { timeoutMs: JOB_READY_TIMEOUT_MS, signal });
  return file;
}
