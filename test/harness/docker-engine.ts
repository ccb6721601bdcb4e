/**
 * Runs a separate Docker engine (dockerd, containerd, runc and the bridge `docker0`) in a node's network namespace,
 * isolated from the machine's Docker, interfaces and firewall. This requires root.
 *
 *   node's network namespace ─ mounts: `prefix`, where the node's Nomad runs ─ mounts and processes: dockerd and all containers
 *
 * dockerd is PID 1 of its namespace, so killing it ends every container and removes their mounts.
 */
import { execFile } from "node:child_process";
import { cpSync, mkdirSync, readlinkSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { promisify } from "node:util";
import { execChroot } from "../../src/dev/agents/exec-chroot.js";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { removeGroups, whyNoControlGroups } from "./control-groups.js";
import { type Namespace, whyNoNamespaces, startProgram } from "./netns.js";

const run = promisify(execFile);
const PATH = `${process.env["PATH"] ?? ""}:/usr/sbin:/sbin`;

/** Returns why a Docker engine cannot be started, or null if it can. */
export async function whyNoDocker(): Promise<string | null> {
  if (process.platform !== "linux" || process.geteuid?.() !== 0) return "Docker's engine needs root on Linux";
  for (const program of ["dockerd", "docker", "containerd", "runc"]) {
    const found = await run("sh", ["-c", `command -v ${program}`], { env: { PATH } }).catch(() => null);
    if (found === null) return `there is no program ${program}: apt-get install docker.io`;
  }
  return (await whyNoControlGroups()) ?? whyNoNamespaces("iptables");
}

export class DockerEngine {
  private constructor(
    /** This command prefix runs a program in the node's mount namespace, whose mounts dockerd can see. */
    readonly prefix: readonly string[],
    /** Nomad's Docker driver connects to this "unix:///…" address. */
    readonly endpoint: string,
    private readonly engineDir: string,
    private readonly daemon: ManagedProcess,
    private readonly group: string,
  ) {}

  static async start(namespace: Namespace, folder: RunFolder): Promise<DockerEngine> {
    const name = `docker-${namespace.address}`;
    const engineDir = join(folder.path, name);
    mkdirSync(engineDir, { mode: 0o700 });
    const group = `${basename(folder.path)}-${name}`;
    const endpoint = `unix://${join(engineDir, "sock")}`;
    const prefix = await holdMountNamespace(`mounts-of-${name}`, namespace, folder);
    const flags = [
      `--data-root=${join(engineDir, "data")}`,
      `--exec-root=${join(engineDir, "exec")}`,
      `--pidfile=${join(engineDir, "pid")}`,
      `--host=${endpoint}`,
      `--cgroup-parent=/${group}`,
    ];
    // A private /run keeps its sockets in /run/containerd apart from those of other engines.
    const inside = `mount -t tmpfs run /run && exec dockerd ${flags.join(" ")}`;
    const [command = "", ...args]: readonly string[] = [
      ...prefix,
      "unshare",
      "--pid",
      "--fork",
      "--kill-child",
      "--mount",
      "--propagation=slave",
      "--mount-proc",
      "sh",
      "-c",
      inside,
    ];
    const daemon = new ManagedProcess({
      name,
      command,
      args,
      env: { ...process.env, PATH },
      cwd: engineDir,
      logFile: join(engineDir, "log"),
      run: folder,
    });
    await daemon.start();
    const engine = new DockerEngine(prefix, endpoint, engineDir, daemon, group);
    await waitFor(name, async () => (await engine.docker("version")) && true, {
      timeoutMs: 60_000,
      everyMs: 200,
      process: daemon,
    });
    return engine;
  }

  /** Runs a `docker` command and resolves with its stdout. Rejects with its stderr. */
  async docker(...args: string[]): Promise<string> {
    const { stdout } = await run("docker", ["--host", this.endpoint, ...args], {
      maxBuffer: 1 << 26,
      env: { ...process.env, PATH },
    });
    return stdout;
  }

  /** Creates an image from scratch with these programs and their libraries. `changes` are Dockerfile instructions. */
  async makeImage(image: string, programs: readonly string[], changes: readonly string[]): Promise<void> {
    const root = join(this.engineDir, "image");
    for (const [from, to] of Object.entries(execChroot(programs))) {
      mkdirSync(dirname(join(root, to)), { recursive: true });
      cpSync(from, join(root, to), { recursive: true, dereference: true });
    }
    const archive = `${root}.tar`;
    await run("tar", ["-C", root, "-cf", archive, "."]);
    await this.docker("import", ...changes.flatMap((change) => ["--change", change]), archive, image);
  }

  /** Kills dockerd, which also ends all of its containers. */
  async stop(): Promise<void> {
    this.daemon.kill("SIGKILL");
    await this.daemon.exited;
    await removeGroups(this.group);
  }
}

async function holdMountNamespace(name: string, namespace: Namespace, folder: RunFolder): Promise<string[]> {
  const command = [
    ...namespace.prefix,
    "unshare",
    "--mount",
    "--propagation=private",
    "sh",
    "-c",
    "mount --make-rshared / && exec sleep infinity",
  ];
  const holder = await startProgram(name, command, folder);
  const pid = holder.pid as number;
  await waitFor(name, () => readlinkSync(`/proc/${String(pid)}/exe`).endsWith("/sleep") || undefined, {
    timeoutMs: 10_000,
    everyMs: 10,
    process: holder,
  });
  return ["nsenter", "-t", String(pid), "-n", "-m", `--wd=${folder.path}`, "--"];
}
