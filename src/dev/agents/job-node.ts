/**
 * Prepares the last node for `hypercore dev --try-job`. That node has no sidecar, and its Nomad client is set up as the
 * manual describes, so that nomad/sidecar.nomad.hcl can run there from the tarball. This needs root on Linux, because
 * of Nomad's exec driver.
 */
import { execFileSync } from "node:child_process";
import { chownSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { DevError } from "../dev-error.js";
import type { NodeEndpoints } from "../ports.js";
import { execChroot, nodeJsLibraries } from "./exec-chroot.js";

/** The node on which the sidecar's Nomad job is to run. */
interface JobNode extends NodeEndpoints {
  consul: { httpUrl: string };
}

const SETTINGS_FILE = "settings.json";

/** Throws DevError if --try-job cannot work with these options or on this machine. */
export function checkJobNode({ nodes, nomad }: { nodes: number; nomad: boolean }): void {
  if (!nomad) throw new DevError("bad-option", "--try-job needs Nomad. Leave out --no-nomad.");
  if (process.platform !== "linux" || process.geteuid?.() !== 0)
    throw new DevError("bad-option", "--try-job needs root on Linux, because the job uses Nomad's exec driver.");
  if (nodes < 2) throw new DevError("bad-option", "--try-job needs at least 2 nodes: the last one has no sidecar.");
}

/** Creates the host volume in the node's directory. Returns the additions to Nomad's `client` block. */
export function prepareJobClient(nodeFolder: string, address: string, probePort: number): Record<string, unknown> {
  const path = join(nodeFolder, "job-state");
  mkdirSync(path, { recursive: true, mode: 0o700 });
  const settings = join(path, SETTINGS_FILE);
  writeFileSync(settings, JSON.stringify({ "probe-bind-addr": `${address}:${probePort}` }));
  const [uid = 0, gid = 0] = ["-u", "-g"].map((flag) =>
    Number(execFileSync("id", [flag, "nobody"], { encoding: "utf8" })),
  );
  for (const each of [path, settings]) chownSync(each, uid, gid);
  // Nomad's JSON syntax expects labelled blocks as lists.
  return { host_volume: [{ "hypercore-ibrl-state": [{ path }] }], chroot_env: execChroot(nodeJsLibraries()) };
}

/** Writes a file for the user's shell, with the `nomad` command and the job's variables for this node. Returns its path. */
export function writeJobEnvironment(runFolder: string, node: JobNode, nomadBinary: string): string {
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
  writeFileSync(file, lines.map((line) => `export ${line}\n`).join(""));
  return file;
}

function shellQuote(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`;
}
