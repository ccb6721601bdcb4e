/**
 * Finds out what answers at an address that is not gRPC. The usual mistakes are the HTTP port instead of the gRPC port,
 * and TLS on one side only. grpc-js reports both as an unavailable server.
 */
import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { ApiError } from "../messages/api-error.js";

const DETECT_TIMEOUT_MS = 2_000;
const MAX_PORT = 65_535;

/** Returns an error that names the mistake, or else the given error. It never rejects. */
export async function diagnoseWrongPort(error: ApiError, triedTls: boolean): Promise<ApiError> {
  if (error.code !== "unreachable" && error.code !== "protocol") return error;
  const { address } = error;
  const protocol = await detectProtocol(address);
  const named = (code: "protocol" | "tls", message: string) => new ApiError(code, address, message, { cause: error });
  if (protocol === "http")
    return named("protocol", `${address} is not a gRPC port: it is a sidecar's HTTP port, or another web server`);
  if (protocol === "https")
    return named(
      "protocol",
      `${address} is not a gRPC port: it is a sidecar's HTTP port with TLS, or another web server`,
    );
  if (protocol === "tls" && !triedTls) return named("tls", `${address} requires TLS`);
  if (protocol === "tls") return named("tls", `no TLS connection with ${address} (${error.message})`);
  if (protocol === "other" && triedTls) return named("tls", `${address} does not use TLS`);
  return error;
}

async function detectProtocol(address: string): Promise<"nothing" | "http" | "https" | "tls" | "other"> {
  const [, bracketed, plain, port] = /^(?:\[([^\]]+)\]|([^:]+)):(\d+)$/.exec(address) ?? [];
  const target = { host: bracketed ?? plain ?? "", port: Number(port) };
  if (!(target.port <= MAX_PORT)) return "nothing";
  const response = await readFirstResponseBytes(
    connect(target),
    "connect",
    "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
  );
  if (response === undefined) return "nothing";
  if (response.startsWith("HTTP/1.")) return "http";
  const name = isIP(target.host) === 0 ? { servername: target.host } : {};
  // The certificate is not checked, because nothing is sent. This only tests if there is a handshake.
  const socket = connectTls({ ...target, ...name, rejectUnauthorized: false, ALPNProtocols: ["h2", "http/1.1"] });
  const handshake = await readFirstResponseBytes(socket, "secureConnect", undefined);
  return handshake === undefined ? "other" : socket.alpnProtocol === "http/1.1" ? "https" : "tls";
}

/** Returns the first bytes of the response to `text`, "" if none came, or undefined if the socket did not connect. */
function readFirstResponseBytes(
  socket: Socket,
  connectEvent: "connect" | "secureConnect",
  text: string | undefined,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    let received: string | undefined;
    socket.setTimeout(DETECT_TIMEOUT_MS, () => socket.destroy());
    socket.once(connectEvent, () => {
      received = "";
      if (text === undefined) socket.destroy();
      else socket.write(text);
    });
    socket.once("data", (chunk: Buffer) => {
      received = chunk.toString("latin1");
      socket.destroy();
    });
    socket.once("error", () => {});
    socket.once("close", () => resolve(received));
  });
}
