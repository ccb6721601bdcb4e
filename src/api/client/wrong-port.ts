/**
 * Finds out what answers at an address that is not gRPC. The usual mistakes are the HTTP port instead of the gRPC port,
 * and TLS on one side only. grpc-js reports both as an unavailable server.
 */
import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { ApiError } from "../messages/api-error.js";

const LOOK_MS = 2_000;
const MAX_PORT = 65_535;

/** The same error, or one that names the mistake. Never rejects. */
export async function moreExactly(error: ApiError, triedTls: boolean): Promise<ApiError> {
  if (error.code !== "unreachable" && error.code !== "protocol") return error;
  const { address } = error;
  const found = await whatListens(address);
  const named = (code: "protocol" | "tls", message: string) => new ApiError(code, address, message, { cause: error });
  if (found === "http")
    return named("protocol", `${address} is not a gRPC port: it is a sidecar's HTTP port, or another web server`);
  if (found === "https")
    return named(
      "protocol",
      `${address} is not a gRPC port: it is a sidecar's HTTP port with TLS, or another web server`,
    );
  if (found === "tls" && !triedTls) return named("tls", `${address} requires TLS`);
  if (found === "tls") return named("tls", `no TLS connection with ${address} (${error.message})`);
  if (found === "other" && triedTls) return named("tls", `${address} does not use TLS`);
  return error;
}

async function whatListens(address: string): Promise<"nothing" | "http" | "https" | "tls" | "other"> {
  const [, bracketed, plain, port] = /^(?:\[([^\]]+)\]|([^:]+)):(\d+)$/.exec(address) ?? [];
  const at = { host: bracketed ?? plain ?? "", port: Number(port) };
  if (!(at.port <= MAX_PORT)) return "nothing";
  const said = await firstWords(
    connect(at),
    "connect",
    "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
  );
  if (said === undefined) return "nothing";
  if (said.startsWith("HTTP/1.")) return "http";
  const name = isIP(at.host) === 0 ? { servername: at.host } : {};
  // The certificate is not checked, because nothing is sent. This only tests if there is a handshake.
  const socket = connectTls({ ...at, ...name, rejectUnauthorized: false, ALPNProtocols: ["h2", "http/1.1"] });
  const greeted = await firstWords(socket, "secureConnect", undefined);
  return greeted === undefined ? "other" : socket.alpnProtocol === "http/1.1" ? "https" : "tls";
}

/** The answer to `text`, or "" if there is none; undefined if `opened` did not happen. */
function firstWords(
  socket: Socket,
  opened: "connect" | "secureConnect",
  text: string | undefined,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    let heard: string | undefined;
    socket.setTimeout(LOOK_MS, () => socket.destroy());
    socket.once(opened, () => {
      heard = "";
      if (text === undefined) socket.destroy();
      else socket.write(text);
    });
    socket.once("data", (chunk: Buffer) => {
      heard = chunk.toString("latin1");
      socket.destroy();
    });
    socket.once("error", () => {});
    socket.once("close", () => resolve(heard));
  });
}
