/**
 * One sidecar for each state directory. The sidecar listens on a socket in it, and the kernel ends that with the
 * process, however it ends. Two sidecars with one directory would have one key: the later one silences the first, and
 * takes the service away when it stops.
 */
import { closeSync, openSync, rmSync, statSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { join } from "node:path";
import { SettingsError } from "../../runtime/setting-values.js";
import { makeStateFolder } from "./atomic-file.js";

const NAME = "sidecar.sock";
/** Nobody else starts at the same time so often. */
const TRIES = 5;

export class FolderLock {
  #server: Server | undefined;
  #inode: bigint | undefined;

  constructor(private readonly folder: string) {}

  /**
   * Makes the folder. Rejects with SettingsError if another sidecar uses it, and with StateError. A file system without
   * sockets has no lock.
   */
  async take(): Promise<void> {
    makeStateFolder(this.folder);
    let fd: number;
    try {
      fd = openSync(this.folder, "r");
    } catch {
      return; // another user's: the first file that is read says so, and what to do
    }
    // The path of a socket can have 107 bytes.
    const path = process.platform === "linux" ? `/proc/self/fd/${fd}/${NAME}` : join(this.folder, NAME);
    try {
      for (let left = TRIES; left > 0; left -= 1) {
        const server = createServer((socket) => socket.destroy()).unref();
        const code = await outcome(server, "listening", () => server.listen(path));
        if (code === undefined) {
          this.#server = server;
          this.#inode = this.#found();
          return;
        }
        if (code !== "EADDRINUSE") return;
        const other = connect(path);
        const refused = await outcome(other, "connect", () => {});
        other.destroy();
        if (refused === undefined)
          throw new SettingsError(
            "--state-dir",
            `another sidecar uses ${this.folder}. Stop it, or choose another directory for this one.`,
          );
        if (refused !== "ECONNREFUSED") return;
        rmSync(path, { force: true }); // of a process that was killed
      }
    } finally {
      closeSync(fd);
    }
  }

  /** Takes it again if somebody deleted the socket. Rejects as take() does. */
  async keep(): Promise<void> {
    if (this.#server === undefined || this.#found() === this.#inode) return;
    this.#server.close();
    this.#server = undefined;
    await this.take();
  }

  release(): void {
    if (this.#server !== undefined && this.#found() === this.#inode) rmSync(join(this.folder, NAME), { force: true });
    this.#server?.close();
  }

  #found(): bigint | undefined {
    return statSync(join(this.folder, NAME), { bigint: true, throwIfNoEntry: false })?.ino;
  }
}

/** Undefined if the event came, otherwise the code of the error. */
function outcome(
  of: { once(event: string, heard: (error: NodeJS.ErrnoException) => void): unknown },
  event: string,
  start: () => unknown,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    of.once(event, () => resolve(undefined));
    of.once("error", ({ code = "unknown" }) => resolve(code));
    start();
  });
}
