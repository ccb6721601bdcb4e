/**
 * Both ends of a call. The listener on the sidecar's dynamic port sends one line and closes, and a caller sends nothing,
 * so a call that reaches another program is only a TCP handshake.
 *
 *   ibrl NODE OFFER\n     NODE and OFFER are hashes of the node's name and of its offered ports, 12 hex digits each.
 */
import { createHash } from "node:crypto";
import { connect, createServer, type Server } from "node:net";
import type { PortOffer } from "../../beacon/records/codecs/reach-codec.js";
import { onTimeout } from "../../runtime/clock.js";

export interface Endpoint {
  address: string;
  port: number;
}

/** `unknown` means that this host could not make the call, for example for lack of file descriptors. */
export type CallResult = { what: "connected"; line: string } | { what: "blocked" | "refused" | "unknown" };

/** Never rejects. `line` is empty unless `awaitsLine` is set and the other end speaks first. */
export type Dial = (endpoint: Endpoint, options: { awaitsLine: boolean; timeoutMs: number }) => Promise<CallResult>;

const MAX_CONNECTIONS = 64;

/** Linux reports a firewall's "administratively prohibited" as EHOSTUNREACH on IPv4, and as EACCES on IPv6. */
const RESULT_BY_ERROR: Readonly<Record<string, "blocked" | "refused">> = {
  ECONNREFUSED: "refused",
  EACCES: "blocked",
  EHOSTUNREACH: "blocked",
  ENETUNREACH: "blocked",
};

const hashOf = (value: unknown): string =>
  createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, 12);

const startOfGreeting = (node: string): string => `ibrl ${hashOf(node)} `;

export function greetingOf(node: string, { address, hostPort, containerPorts }: Partial<PortOffer> = {}): string {
  return `${startOfGreeting(node)}${hashOf([address, hostPort, containerPorts])}\n`;
}

export function isGreetingOf(node: string, line: string): boolean {
  return line.startsWith(startOfGreeting(node));
}

const GREETING_LENGTH = greetingOf("").length;

/** The server reads nothing, and keeps no connection beyond its one write, so a caller cannot tie anything up. */
export function createGreeter(greeting: () => string): Server {
  const server = createServer({ pauseOnConnect: true }, (socket) => {
    socket.on("error", () => {}).end(greeting(), () => socket.destroy());
  });
  server.maxConnections = MAX_CONNECTIONS;
  return server;
}

export const dial: Dial = ({ address, port }, { awaitsLine, timeoutMs }) =>
  new Promise((resolve) => {
    let line: string | undefined;
    const settle = (otherwise: "blocked" | "refused" | "unknown" = "blocked"): void => {
      cancelTimeout();
      socket.destroy();
      resolve(line === undefined ? { what: otherwise } : { what: "connected", line });
    };
    let cancelTimeout = onTimeout(timeoutMs, settle);
    const socket = connect({ host: address, port }, () => {
      line = "";
      if (!awaitsLine) return settle();
      cancelTimeout();
      cancelTimeout = onTimeout(timeoutMs, settle);
    });
    socket.on("data", (bytes: Buffer) => {
      line = `${line}${bytes.toString("latin1", 0, GREETING_LENGTH)}`;
      if (line.length >= GREETING_LENGTH) settle();
    });
    socket.on("end", () => settle());
    socket.on("error", ({ code = "" }: NodeJS.ErrnoException) => settle(RESULT_BY_ERROR[code] ?? "unknown"));
  });
