/**
 * Builds a small chroot for tasks of Nomad's exec driver in the local cluster (`client.chroot_env`): a few programs
 * with their libraries, and Python's modules if it is installed. By default, Nomad would copy all of /usr and /etc for
 * every task.
 */
import { execFileSync } from "node:child_process";
import { existsSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";

const CHROOT_PROGRAMS = [
  "/bin/sh",
  ...["env", "cat", "date", "ls", "sleep", "python3"].map((name) => `/usr/bin/${name}`),
];
const CHROOT_FILES = ["/etc/passwd", "/etc/group", "/etc/hosts"];

/** Returns a map from paths on the host to paths in the task. `more` lists additional programs or libraries. */
export function execChroot(more: readonly string[] = []): Record<string, string> {
  const programs = [...CHROOT_PROGRAMS, ...more].filter((path) => existsSync(path));
  const python = programs.some((path) => path.endsWith("python3")) ? pythonModules() : [];
  const all = [
    ...programs,
    ...programs.flatMap(librariesOf),
    ...python,
    ...CHROOT_FILES.filter((path) => existsSync(path)),
  ];
  // Nomad copies a symbolic link without its target, so the real path is used.
  return Object.fromEntries(all.map((path) => [realpathSync(path), path]));
}

/**
 * Returns the shared libraries that the Node.js in this project's release tarball needs. They are in the directory of
 * the C library. The list also has those of the running Node.js, which job-tarball.ts packs.
 */
export function nodeJsLibraries(): string[] {
  const libc = librariesOf("/bin/sh").find((path) => path.endsWith("/libc.so.6"));
  const names = ["libdl.so.2", "libstdc++.so.6", "libm.so.6", "libgcc_s.so.1", "libpthread.so.0"];
  const released = libc === undefined ? [] : names.map((name) => join(dirname(libc), name));
  return [...released, ...librariesOf(process.execPath)];
}

/** Parses the output of ldd: "libc.so.6 => /lib/…/libc.so.6 (0x…)" and "/lib64/ld-linux-x86-64.so.2 (0x…)". */
function librariesOf(program: string): string[] {
  return [...outputOf("ldd", program).matchAll(/(\/\S+) \(0x/g)].map(([, path]) => path as string);
}

function pythonModules(): string[] {
  const folder = outputOf("/usr/bin/python3", "-c", "import sysconfig; print(sysconfig.get_paths()['stdlib'])").trim();
  return folder.startsWith("/") && existsSync(folder) ? [folder] : [];
}

/** Returns a program's standard output, or an empty string if the program is missing or fails. */
function outputOf(program: string, ...args: string[]): string {
  try {
    return execFileSync(program, args, { encoding: "utf8", stdio: ["ignore", "pipe", "ignore"], timeout: 5_000 });
  } catch {
    return "";
  }
}
