/**
 * Tests a TCP port of Consul or Nomad: it connects, sends a FIN, and waits for the agent to close its side. That shows
 * that packets after the handshake pass in both directions. An agent logs nothing for a connection without data.
 */
import { readFile } from "node:fs/promises";
import { connect } from "node:net";
import type { TcpFailure } from "../../beacon/records/codecs/link-codec.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { onTimeout } from "../../runtime/clock.js";

/** `hung` means that the network works: the peer's kernel has acknowledged the FIN, but its agent does not respond. */
export type TcpResult = "connected" | "hung" | "unknown" | TcpFailure;

export interface TcpTestOptions {
  /** The handshake and the close get this time each. */
  timeoutMs?: number;
  signal?: AbortSignal | undefined;
  /** The connection leaves from this address if this host has it. */
  source?: string | undefined;
}

/** The timeout allows for one retransmitted SYN, which the kernel sends after a second. */
const DEFAULT_TIMEOUT_MS = 1_500;
/** Linux reports a firewall's "administratively prohibited" as EHOSTUNREACH on IPv4, and as EACCES on IPv6. */
const RESULT_BY_CONNECT_ERROR: Readonly<Record<string, TcpResult>> = {
  ECONNREFUSED: "refused",
  EACCES: "rejected",
  EHOSTUNREACH: "rejected",
  ENETUNREACH: "rejected",
  ETIMEDOUT: "blocked",
};
/** The kernel's numbers for FIN_WAIT1, in which the FIN is unacknowledged, and for FIN_WAIT2. */
const RESULT_BY_SOCKET_STATE: Readonly<Record<string, TcpResult>> = { "04": "stalled", "05": "hung" };

/** Never rejects. The result is `unknown` if the signal aborts, or if this host fails with the error code `errno`. */
export function testTcpPort(
  { address, port }: { address: string; port: number },
  { timeoutMs = DEFAULT_TIMEOUT_MS, signal, source }: TcpTestOptions = {},
): Promise<{ result: TcpResult; connectMs?: number; errno?: string }> {
  if (signal?.aborted === true) return Promise.resolve({ result: "unknown" });
  return new Promise((resolve) => {
    let startMs = performance.now();
    let connectMs: number | undefined;
    const abort = (): void => settle("unknown");
    const settle = (result: TcpResult, errno?: string): void => {
      cancelTimeout();
      signal?.removeEventListener("abort", abort);
      socket.destroy();
      resolve(omitUndefined({ result, connectMs, errno }));
    };
    let cancelTimeout = onTimeout(timeoutMs, () => settle("blocked"));
    const socket = connect({ host: address, port, ...(source !== undefined && { localAddress: source }) }, () => {
      connectMs = performance.now() - startMs;
      cancelTimeout();
      const { localPort = 0, remoteFamily } = socket;
      cancelTimeout = onTimeout(timeoutMs, () => void whyNotClosed(remoteFamily, localPort, port).then(settle));
      socket.end().resume();
    });
    // Setting up the socket takes about as long as a round trip within a zone, and varies with the CPU.
    socket.on("connectionAttempt", () => (startMs = performance.now()));
    socket.on("end", () => settle("connected"));
    // A reset after the handshake is the peer's response to a later packet.
    socket.on("error", ({ code = "", syscall }: NodeJS.ErrnoException) => {
      // An agent in a container binds an address that this host lacks.
      if (syscall === "bind") resolve(testTcpPort({ address, port }, { timeoutMs, signal }));
      const result = connectMs === undefined ? RESULT_BY_CONNECT_ERROR[code] : "connected";
      if (result === undefined) settle("unknown", code);
      else settle(result);
    });
    signal?.addEventListener("abort", abort);
  });
}

/** Node.js cannot tell whether a FIN was acknowledged, so this reads the socket's state from Linux. */
async function whyNotClosed(family: string | undefined, localPort: number, port: number): Promise<TcpResult> {
  const table = await readFile(family === "IPv6" ? "/proc/net/tcp6" : "/proc/net/tcp", "latin1").catch(() => "");
  const [local, remote] = [localPort, port].map((number) => number.toString(16).toUpperCase().padStart(4, "0"));
  const [, state = ""] = new RegExp(`:${local} [0-9A-F]+:${remote} (\\w\\w) `).exec(table) ?? [];
  return RESULT_BY_SOCKET_STATE[state] ?? "unknown";
}
