/** Keeps the sidecar's dynamic port open at the address that Nomad gives to new allocations. */
import { once } from "node:events";
import type { Server } from "node:net";
import type { Logger } from "pino";
import { errorMessage } from "../../runtime/error-message.js";
import { createGreeter, type Endpoint } from "./greeting.js";

export interface ListenerDeps {
  greeting: () => string;
  logger: Pick<Logger, "info" | "warn">;
}

export class Listener {
  /** Undefined while the port is closed. */
  endpoint: Endpoint | undefined;
  #server: Server | undefined;
  #lastError: string | undefined;

  constructor(private readonly deps: ListenerDeps) {}

  /**
   * Listens only at `wanted`, because Nomad gives the same number to other jobs at the client's other addresses. Never
   * rejects: the sidecar works without the port, and the next call tries again.
   */
  async listenAt(wanted: Endpoint | undefined): Promise<void> {
    if (wanted?.address === this.endpoint?.address && wanted?.port === this.endpoint?.port) return;
    this.close();
    if (wanted === undefined) return;
    const { greeting, logger } = this.deps;
    const server = createGreeter(greeting).unref();
    try {
      await once(server.listen(wanted.port, wanted.address), "listening");
      // A failed accept, as without file descriptors, affects only that connection.
      this.#server = server.on("error", () => {});
      this.endpoint = wanted;
      this.#lastError = undefined;
      logger.info(wanted, "listening on the dynamic port, which peers call");
    } catch (cause) {
      const error = errorMessage(cause);
      if (error !== this.#lastError) logger.warn({ error }, "cannot open the dynamic port, so peers do not test it");
      this.#lastError = error;
    }
  }

  close(): void {
    this.#server?.close();
    this.#server = undefined;
    this.endpoint = undefined;
  }
}
