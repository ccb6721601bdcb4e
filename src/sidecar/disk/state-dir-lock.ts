/**
 * Ensures that only one sidecar uses a state directory, because two would share one key. The lock is a listening Unix
 * socket in the directory, which the kernel releases however the process ends.
 */
import { closeSync, openSync, rmSync, statSync } from "node:fs";
import { connect, createServer, type Server } from "node:net";
import { join } from "node:path";
import { SettingsError } from "../../runtime/settings/setting-values.js";
import { makeStateDir } from "./atomic-file.js";

const SOCKET_NAME = "sidecar.sock";
/** Locking is retried only after a stale socket has been removed, so a few attempts are enough. */
const MAX_LOCK_ATTEMPTS = 5;

export class StateDirLock {
  #server: Server | undefined;
  #ownSocketInode: bigint | undefined;

  constructor(private readonly directory: string) {}

  /**
   * Creates the directory and locks it. Rejects with SettingsError if another sidecar holds the lock, or with
   * StateError. On a file system without sockets, it resolves without a lock.
   */
  async take(): Promise<void> {
    makeStateDir(this.directory);
    let fd: number;
    try {
      fd = openSync(this.directory, "r");
    } catch {
      return; // Another user owns the directory. The first read of a file in it reports that better.
    }
    // A socket's path is limited to 107 bytes, so Linux reaches the directory through its file descriptor.
    const path =
      process.platform === "linux" ? `/proc/self/fd/${fd}/${SOCKET_NAME}` : join(this.directory, SOCKET_NAME);
    try {
      for (let left = MAX_LOCK_ATTEMPTS; left > 0; left -= 1) {
        const server = createServer((socket) => socket.destroy()).unref();
        const code = await awaitEventOrErrorCode(server, "listening", () => server.listen(path));
        if (code === undefined) {
          this.#server = server;
          this.#ownSocketInode = this.#socketInode();
          return;
        }
        if (code !== "EADDRINUSE") return;
        const other = connect(path);
        const refused = await awaitEventOrErrorCode(other, "connect", () => {});
        other.destroy();
        if (refused === undefined)
          throw new SettingsError(
            "--state-dir",
            `another sidecar uses ${this.directory}. Stop it, or choose another directory for this one.`,
          );
        if (refused !== "ECONNREFUSED") return;
        rmSync(path, { force: true }); // A killed process left this socket behind.
      }
    } finally {
      closeSync(fd);
    }
  }

  /** Takes the lock again if somebody deleted the socket. Rejects as take() does. */
  async reconcile(): Promise<void> {
    if (this.#server === undefined || this.#socketInode() === this.#ownSocketInode) return;
    this.#server.close();
    this.#server = undefined;
    await this.take();
  }

  release(): void {
    if (this.#server !== undefined && this.#socketInode() === this.#ownSocketInode)
      rmSync(join(this.directory, SOCKET_NAME), { force: true });
    this.#server?.close();
  }

  [Symbol.dispose](): void {
    this.release();
  }

  #socketInode(): bigint | undefined {
    return statSync(join(this.directory, SOCKET_NAME), { bigint: true, throwIfNoEntry: false })?.ino;
  }
}

/** Calls `start`, and resolves to undefined when the event fires, or to the code of the error that comes instead. */
function awaitEventOrErrorCode(
  emitter: { once(event: string, listener: (error: NodeJS.ErrnoException) => void): unknown },
  event: string,
  start: () => unknown,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    emitter.once(event, () => resolve(undefined));
    emitter.once("error", ({ code = "unknown" }) => resolve(code));
    start();
  });
}
