/**
 * Checks and opens the addresses that the API servers listen on. An address other than loopback requires mTLS or
 * --insecure-bind.
 */
import { once } from "node:events";
import type { Server } from "node:net";
import type { Logger } from "pino";
import { hostPortText } from "../../base/text/figure-text.js";
import { isLoopback } from "../../runtime/loopback.js";
import type { HostPort } from "../../runtime/settings/settings.js";

type ServerKind = "grpc" | "http" | "health" | "page";

export type BindErrorCode = "not-loopback" | "in-use" | "not-available" | "permission" | "failed";

export class BindError extends Error {
  override readonly name = "BindError";
  constructor(
    readonly code: BindErrorCode,
    readonly address: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

export function formatHostPort({ host, port }: HostPort): string {
  return hostPortText(host, port);
}

/**
 * Throws BindError `not-loopback` unless the address is loopback, the server uses mTLS, or `insecureBind` is set. The
 * last case is logged as a warning.
 */
export function checkBind(
  server: ServerKind,
  bind: HostPort,
  security: { insecureBind: boolean; mtls: boolean },
  logger: Pick<Logger, "warn">,
): void {
  if (isLoopback(bind.host) || security.mtls) return;
  const address = formatHostPort(bind);
  if (!security.insecureBind) {
    throw new BindError(
      "not-loopback",
      address,
      `--${server}-bind-addr ${address} is not a loopback address, and this server has no TLS: ` +
        "use 127.0.0.1, or set --tls-cert-file, --tls-key-file and --tls-client-ca-file " +
        "(docs/how-to/secure-consul.md). If you trust the network, you can set --insecure-bind.",
    );
  }
  logger.warn({ server, address }, "listening without TLS on a network address, because of --insecure-bind");
}

/** Starts listening, and rejects with BindError if that fails. Later errors of the server are logged. */
export async function listen(kind: ServerKind, server: Server, bind: HostPort, logger: Logger): Promise<void> {
  await once(server.listen(bind.port, bind.host), "listening").catch((error: Error) => {
    throw toBindError(kind, bind, error);
  });
  server.on("error", (error) => logger.error({ err: error, server: kind }, "server failed"));
}

/** Converts the error of a failed listen() into a BindError that tells the operator what to do. */
export function toBindError(server: ServerKind, bind: HostPort, cause: NodeJS.ErrnoException): BindError {
  const address = formatHostPort(bind);
  const option = server === "page" ? "--port" : `--${server}-bind-addr`;
  const notAvailable = [
    "not-available",
    `this host does not have the address ${bind.host}: correct ${option}`,
  ] as const;
  const known: Partial<Record<string, readonly [BindErrorCode, string]>> = {
    EADDRINUSE: ["in-use", `another process uses ${address}: stop it, or choose another port with ${option}`],
    EADDRNOTAVAIL: notAvailable,
    ENOTFOUND: notAvailable,
    EACCES: ["permission", `no permission to listen on ${address}: choose a port above 1023 with ${option}`],
  };
  const [code, message] = known[cause.code ?? ""] ?? ["failed", `cannot listen on ${address}: ${cause.message}`];
  return new BindError(code, address, message, { cause });
}
