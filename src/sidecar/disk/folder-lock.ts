/**
 * Ensures that only one sidecar uses a state directory, because two would share one key. The lock is a listening Unix
 * socket in the directory, which the kernel releases however the process ends.
 */
import { closeSync, openSync, rmSync, statSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { join } from "node:path";
import { SettingsError } from "../../runtime/setting-values.js";
import { makeStateFolder } from "./atomic-file.js";

const NAME = "sidecar.sock";
/** An attempt is repeated only after removing a stale socket, so a few are enough. */
const TRIES = 5;

export class FolderLock {
  #server: Server | undefined;
  #inode: bigint | undefined;

  constructor(private readonly folder: string) {}

  /**
   * Creates the directory and locks it. Rejects with SettingsError if another sidecar holds the lock, or with
   * StateError. On a file system without sockets, it resolves without a lock.
   */
  async take(): Promise<void> {
    makeStateFolder(this.folder);
    let fd: number;
    try {
      fd = openSync(this.folder, "r");
    } catch {
      return; // The directory is another user's. Reading its first file gives a better error.
    }
    // A socket's path is limited to 107 bytes, so Linux reaches the directory through its file descriptor.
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
        rmSync(path, { force: true }); // A killed process left this socket behind.
      }
    } finally {
      closeSync(fd);
    }
  }

  /** Takes the lock again if somebody deleted the socket. Rejects as take() does. */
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

/** Calls `start`, and resolves to undefined when the event fires, or to the code of the error that comes instead. */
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
