/**
 * Boots a Debian file system with systemd-nspawn in a node's network namespace. The host has its own processes, mounts
 * and control groups. This requires root.
 */
import { execFile } from "node:child_process";
import { basename, join } from "node:path";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { promisify } from "node:util";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { CGROUP_ROOT } from "../../src/dev/agents/nomad-leftovers.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { hierarchies, removeGroups, whyNoControlGroups } from "./control-groups.js";
import { type Namespace, whyNoNamespaces } from "./netns.js";

const run = promisify(execFile);

/** Returns why a systemd host cannot be booted, or null if it can. */
export async function whyNoSystemdHost(): Promise<string | null> {
  if (process.geteuid?.() !== 0) return "systemd-nspawn needs root";
  const found = await run("sh", ["-c", "command -v systemd-nspawn"]).catch(() => null);
  if (found === null) return "there is no program systemd-nspawn: apt-get install systemd-container";
  return (await whyNoControlGroups()) ?? whyNoNamespaces();
}

export class SystemdHost {
  private constructor(
    private readonly nspawn: ManagedProcess,
    private readonly group: string,
    private readonly firstPid: number,
  ) {}

  /** Boots the file system at `root`, whose changes persist across boots. Resolves when all boot units have started. */
  static async boot(root: string, namespace: Namespace, folder: RunFolder): Promise<SystemdHost> {
    const name = `host-${namespace.address}`;
    const group = `${basename(folder.path)}-${name}`;
    // systemd-nspawn drops CAP_NET_ADMIN by default. Granting it is safe, because the host has its own network
    // namespace.
    const flags = [
      `--directory=${root}`,
      "--boot",
      "--capability=CAP_NET_ADMIN",
      "--register=no",
      "--keep-unit",
      "--network-namespace-path=/proc/self/ns/net",
      "--console=pipe",
    ];
    const script = [
      ...makeGroups(group).map((procs) => `echo $$ > ${procs}`),
      // A private /run keeps systemd-nspawn's lock files out of the machine's /run.
      `exec unshare --pid --fork --kill-child --mount --mount-proc sh -c 'mount -t tmpfs run /run && exec systemd-nspawn ${flags.join(" ")}'`,
    ].join("\n");
    const nspawn = await namespace.start(name, "sh", "-ec", script);
    const firstPid = await waitFor(`first process of ${name}`, () => findInitPid(nspawn.pid), {
      timeoutMs: 30_000,
      everyMs: 50,
      process: nspawn,
    });
    const host = new SystemdHost(nspawn, group, firstPid);
    const isUp = async (): Promise<true | undefined> =>
      (await host.exec("systemctl", "is-system-running")).trim() === "running" ? true : undefined;
    await waitFor(`boot of ${name}`, isUp, { timeoutMs: 60_000, everyMs: 200, process: nspawn });
    await host.#remountControllers();
    return host;
  }

  /** Runs a program as root inside the host and resolves with its stdout. Rejects with its stderr. */
  async exec(command: string, ...args: string[]): Promise<string> {
    const inside = [
      "-t",
      String(this.firstPid),
      "-m",
      "-u",
      "-i",
      "-n",
      "-p",
      "-C",
      "-r",
      "-w",
      "--",
      command,
      ...args,
    ];
    const { stdout } = await run("nsenter", inside, {
      env: { PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin" },
      maxBuffer: 1 << 24,
    });
    return stdout;
  }

  /** Kills the host without a shutdown, like a power failure. */
  async stop(): Promise<void> {
    this.nspawn.kill("SIGKILL");
    await this.nspawn.exited;
    await removeGroups(this.group);
  }

  /**
   * Makes the memory and devices controllers writable. With cgroup v1, systemd-nspawn mounts them read-only, although
   * the host sees only its own groups.
   */
  async #remountControllers(): Promise<void> {
    const taken = ["memory", "devices"].filter((controller) => existsSync(join(CGROUP_ROOT, controller)));
    for (const controller of taken) await this.exec("mount", "-o", "remount,bind,rw", join(CGROUP_ROOT, controller));
    if (taken.length > 0) await this.exec("systemctl", "daemon-reexec");
  }
}

/** Creates the group in each hierarchy, and returns the paths of the `cgroup.procs` files. */
function makeGroups(group: string): string[] {
  return hierarchies().map((hierarchy) => {
    const path = join(hierarchy, group);
    mkdirSync(path);
    // With cgroup v1, a process cannot join a cpuset until these files are set.
    for (const file of ["cpuset.cpus", "cpuset.mems"]) {
      if (basename(hierarchy) === "cpuset") writeFileSync(join(path, file), readFileSync(join(hierarchy, file)));
    }
    return join(path, "cgroup.procs");
  });
}

/**
 * Returns the PID of the host's init process (the grandchild of `unshare`), or undefined until it has become systemd.
 */
function findInitPid(unshare: number | undefined): number | undefined {
  const [nspawn] = childrenOf(unshare);
  const [first] = childrenOf(nspawn);
  return first !== undefined && readFileSync(`/proc/${String(first)}/comm`, "utf8").trim() === "systemd"
    ? first
    : undefined;
}

function childrenOf(pid: number | undefined): number[] {
  if (pid === undefined) return [];
  return readFileSync(`/proc/${String(pid)}/task/${String(pid)}/children`, "utf8")
    .split(" ")
    .filter((child) => child !== "")
    .map(Number);
}
