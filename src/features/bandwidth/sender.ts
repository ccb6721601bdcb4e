/**
 * Runs the tested node's end of a bandwidth test: sends data to one known peer at a time, and measures the rate from
 * that peer's acknowledgements.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { MAX_U32 } from "../../base/fields.js";
import { CONNECTION_LIMITS, Connections } from "../../runtime/limits/connections.js";
import type { HostPort } from "../../runtime/settings/settings.js";
import { kbitBetween } from "./rate-meter.js";
import {
  CONNECTIONS_PER_TEST,
  verifyMac,
  encodeLine,
  HANDSHAKE_TIMEOUT_MS,
  LineReader,
  type TestMessage,
  TEST_TIMEOUT_MS,
} from "./wire.js";

export interface SenderTestResult {
  /** The tester's public key, in hex. */
  tester: string;
  id: number;
  kbit: number;
  isSteady: boolean;
}

export interface BandwidthSenderDeps {
  /** Returns the shared key that authenticates this tester's requests, or undefined if the tester is unknown. */
  keyOf(publicKey: string): Uint8Array | undefined;
  /** Returns the reason to refuse a test, or undefined to accept it. `ended` is called for each accepted test. */
  refuse(tester: string): string | undefined;
  /** `octets` is how much was sent. `result` is undefined if the test ended without a valid rate. */
  ended(octets: number, result: SenderTestResult | undefined): void;
}

interface RunningTest {
  tester: string;
  id: number;
  sockets: Set<Socket>;
  beganMs: number;
  deadline: NodeJS.Timeout;
  /** The tester has sent this many JSON lines since the test began. */
  linesReceived: number;
  /** The time at which each octet count was acknowledged, by performance.now(). */
  ackTimes: Map<number, number>;
}

/**
 * The sender reports the tester's rate if its own measurement is within this fraction of that rate. The sender's
 * measurement is less exact, because a busy process reads acknowledgements late.
 */
const RATE_TOLERANCE = 0.2;
const WRITE_CHUNK_OCTETS = 256 * 1024;
/** An honest tester sends at most one JSON line per 50 ms, which is 240 lines in a whole test. */
const MAX_LINES_PER_TEST = 500;

export class BandwidthSender {
  readonly #server = createServer({ noDelay: true }, (socket) => this.#onConnection(socket));
  readonly #connections = new Connections(CONNECTION_LIMITS);
  #runningTest: RunningTest | undefined;

  constructor(private readonly deps: BandwidthSenderDeps) {}

  /** Rejects with the system's error if the port cannot be bound. */
  async listen({ host, port }: HostPort): Promise<void> {
    await once(this.#server.listen(port, host), "listening");
    this.#server.on("error", () => {}); // a connection that could not be accepted is no reason to stop
  }

  async close(): Promise<void> {
    this.#endTest(this.#runningTest, undefined);
    this.#connections.destroyAll();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #onConnection(socket: Socket): void {
    if (!this.#connections.admit(socket)) return;
    const salt = randomBytes(16).toString("hex");
    const lines = new LineReader();
    const deadline = setTimeout(() => socket.destroy(), HANDSHAKE_TIMEOUT_MS);
    socket.on("close", () => clearTimeout(deadline));
    let test: RunningTest | undefined;
    socket.on("data", (octets: Buffer) => {
      try {
        for (let rest: Uint8Array = octets; rest.length > 0 && !socket.destroyed;) {
          const next = lines.read(rest);
          if (next === undefined) return;
          rest = rest.subarray(next.length);
          if (test !== undefined) this.#onTesterMessage(test, next.message);
          else test = this.#admitTester(socket, salt, next.message);
          if (test === undefined) return;
          clearTimeout(deadline);
        }
      } catch {
        socket.destroy();
      }
    });
    socket.write(encodeLine({ salt }));
  }

  #admitTester(socket: Socket, salt: string, { key: tester, id, mac = "" }: TestMessage): RunningTest | undefined {
    const key = tester === undefined ? undefined : this.deps.keyOf(tester);
    if (tester === undefined || key === undefined || id === undefined || !verifyMac(mac, key, salt, id)) {
      socket.end(encodeLine({ no: "unknown" }));
      return undefined;
    }
    const running = this.#runningTest;
    const isSame = running?.tester === tester && running.id === id && running.sockets.size < CONNECTIONS_PER_TEST;
    const reason = running === undefined ? this.deps.refuse(tester) : isSame ? undefined : "busy";
    if (reason !== undefined) {
      socket.end(encodeLine({ no: reason }));
      return undefined;
    }
    const test = running ?? this.#beginTest(tester, id);
    test.sockets.add(socket);
    // the connection counts as busy until it closes
    this.#connections.beginRequest(`${socket.remoteAddress ?? ""}:${socket.remotePort}`);
    socket.on("close", () => this.#endTest(test, undefined));
    socket.write(encodeLine({ go: true }));
    const octets = randomBytes(WRITE_CHUNK_OCTETS);
    // Each event loop iteration does one write. Otherwise a link that never blocks would starve all other work.
    const send = (): void => void socket.write(octets, (error) => error ?? setImmediate(send));
    send();
    return test;
  }

  #beginTest(tester: string, id: number): RunningTest {
    const deadline = setTimeout(() => this.#endTest(this.#runningTest, undefined), TEST_TIMEOUT_MS).unref();
    const beganMs = performance.now();
    return (this.#runningTest = {
      tester,
      id,
      sockets: new Set(),
      beganMs,
      deadline,
      linesReceived: 0,
      ackTimes: new Map(),
    });
  }

  #onTesterMessage(test: RunningTest, { octets, from, to, kbit, isSteady }: TestMessage): void {
    test.linesReceived += 1;
    if (test.linesReceived > MAX_LINES_PER_TEST) return this.#endTest(test, undefined);
    if (octets !== undefined) test.ackTimes.set(octets, performance.now());
    if (from === undefined || to === undefined || kbit === undefined) return;
    const [begin, end] = [test.ackTimes.get(from), test.ackTimes.get(to)];
    if (begin === undefined || end === undefined || end <= begin || to > octetsSent(test) || kbit > MAX_U32)
      return this.#endTest(test, undefined);
    const last = { atMs: end, octets: to };
    // Acknowledgements that are read together can yield an absurdly high rate. So the sender's measurement is capped at
    // the tester's rate or the mean rate of the whole test, whichever is higher.
    const maxKbit = Math.max(kbit, kbitBetween({ atMs: test.beganMs, octets: 0 }, last));
    const own = Math.round(Math.min(maxKbit, kbitBetween({ atMs: begin, octets: from }, last)));
    const isNear = Math.abs(own - kbit) <= RATE_TOLERANCE * kbit;
    this.#endTest(test, { tester: test.tester, id: test.id, kbit: isNear ? kbit : own, isSteady: isSteady === true });
  }

  #endTest(test: RunningTest | undefined, result: SenderTestResult | undefined): void {
    if (test === undefined || this.#runningTest !== test) return;
    this.#runningTest = undefined;
    clearTimeout(test.deadline);
    const octets = octetsSent(test);
    // a graceful close would send the kernel's buffer, for seconds on a slow link
    for (const socket of test.sockets) socket.resetAndDestroy();
    this.deps.ended(octets, result);
  }
}

function octetsSent({ sockets }: RunningTest): number {
  return [...sockets].reduce((sum, socket) => sum + socket.bytesWritten, 0);
}
