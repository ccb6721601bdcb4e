/** Runs the tester's end of a bandwidth test: receives as much as the peer can send, until the rate is steady. */
import { connect, type Socket } from "node:net";
import { type MeasuredRate, RateMeter } from "./rate-meter.js";
import {
  CONNECTIONS_PER_TEST,
  encodeLine,
  LineReader,
  computeRequestMac,
  type TestMessage,
  TEST_TIMEOUT_MS,
} from "./wire.js";

export interface TestRequest {
  address: string;
  port: number;
  /** The tester's own public key, in hex. */
  publicKey: string;
  /** The two nodes share this secret key. It authenticates the tester's request. */
  key: Uint8Array;
  /** The test's ID is a random 32-bit number. */
  id: number;
  /** The test ends early once this many octets have arrived. */
  maxOctets: number;
}

export type TestResult = ({ ok: true; octets: number } & MeasuredRate) | { ok: false; octets: number; reason: string };

/** Runs one test against the peer. Never rejects: a failure resolves with its reason. */
export function receiveTestTraffic(request: TestRequest, signal: AbortSignal): Promise<TestResult> {
  return new Promise((resolve) => {
    const sockets: Socket[] = [];
    const meter = new RateMeter();
    let octets = 0;
    let result: TestResult | undefined;

    const end = (reason: string): void => {
      clearTimeout(deadline);
      signal.removeEventListener("abort", onAbort);
      for (const socket of sockets) socket.destroy();
      resolve(result ?? { ok: false, octets, reason });
    };
    const onAbort = (): void => end("stopped");
    const deadline = setTimeout(() => end("timeout"), TEST_TIMEOUT_MS);
    signal.addEventListener("abort", onAbort);

    const count = (length: number): void => {
      octets += length;
      if (result !== undefined || !meter.count(performance.now(), octets)) return;
      sockets[0]?.write(encodeLine({ octets }));
      const span = meter.result() ?? (octets >= request.maxOctets ? meter.secondHalfRate() : undefined);
      if (span === undefined) return;
      result = { ok: true, octets, ...span };
      sockets[0]?.write(encodeLine({ ...span })); // the sender closes the connections when it reads this line
    };
    const handleMessage = (socket: Socket, { salt, go, no = "malformed" }: TestMessage): boolean => {
      const { publicKey, key, id } = request;
      if (salt !== undefined) socket.write(encodeLine({ key: publicKey, id, mac: computeRequestMac(key, salt, id) }));
      else if (go === true) return true;
      else end(no);
      return false;
    };

    for (let i = 0; i < CONNECTIONS_PER_TEST; i += 1) {
      const lines = new LineReader();
      let isSending = false;
      const callback = (length: number, buffer: Uint8Array): boolean => {
        let at = 0;
        while (!isSending && at < length) {
          const next = readLine(lines, buffer.subarray(at, length));
          if (next === undefined) return true;
          at += next.length;
          isSending = handleMessage(socket, next.message);
        }
        if (at < length) count(length - at);
        return true;
      };
      const socket: Socket = connect({
        host: request.address,
        port: request.port,
        noDelay: true,
        onread: { buffer: Buffer.allocUnsafe(256 * 1024), callback },
      });
      socket.on("error", (error: NodeJS.ErrnoException) => end(error.code ?? error.message));
      socket.on("close", () => end("closed"));
      sockets.push(socket);
    }
  });
}

function readLine(lines: LineReader, octets: Uint8Array): { message: TestMessage; length: number } | undefined {
  try {
    return lines.read(octets);
  } catch {
    return { message: {}, length: octets.length };
  }
}
