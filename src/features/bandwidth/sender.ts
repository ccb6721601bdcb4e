/**
 * The tested node's end of tests: sends to nodes that it knows, one at a time, and measures by what they acknowledge.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import { MAX_U32 } from "../../beacon/records/fields.js";
import { CONNECTION_LIMITS, Connections } from "../../runtime/connections.js";
import type { HostPort } from "../../runtime/settings.js";
import { kbitBetween } from "./rate-meter.js";
import { CONNECTIONS, isCount, isMacOf, line, LINE_MS, Lines, type Message, WHOLE_MS } from "./wire.js";

export interface SentTest {
  /** The tester's public key, in hex. */
  tester: string;
  id: number;
  kbit: number;
  isSteady: boolean;
}

export interface SenderDeps {
  /** Of the pair, for what the other node asks. Undefined: it is not known here. */
  keyOf(publicKey: string): Uint8Array | undefined;
  /** Why this node sends nothing now. Undefined: it does, and `ended` is called afterwards. */
  refuse(tester: string): string | undefined;
  /** `result`: undefined if the tester broke off. */
  ended(octets: number, result: SentTest | undefined): void;
}

interface Running {
  tester: string;
  id: number;
  sockets: Set<Socket>;
  beganMs: number;
  deadline: NodeJS.Timeout;
  /** What the tester has said. */
  lines: number;
  /** When it was acknowledged that so many octets had arrived. */
  arrived: Map<number, number>;
}

/** Acknowledgements come late if this process is busy. A tester that says a little too much is not worth a dispute. */
const NEAR_SHARE = 0.2;
const OCTETS_AT_ONCE = 256 * 1024;
/** A tester sends at most one each 50 ms: 240 in a whole test. */
const MOST_LINES = 500;

export class BandwidthSender {
  readonly #server = createServer({ noDelay: true }, (socket) => this.#greet(socket));
  readonly #connections = new Connections(CONNECTION_LIMITS);
  #running: Running | undefined;

  constructor(private readonly deps: SenderDeps) {}

  /** Rejects with the system's error. */
  async listen({ host, port }: HostPort): Promise<void> {
    await once(this.#server.listen(port, host), "listening");
    this.#server.on("error", () => {}); // of a connection that could not be accepted
  }

  async close(): Promise<void> {
    this.#end(this.#running, undefined);
    this.#connections.cutAll();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #greet(socket: Socket): void {
    if (!this.#connections.admit(socket)) return;
    const salt = randomBytes(16).toString("hex");
    const lines = new Lines();
    const deadline = setTimeout(() => socket.destroy(), LINE_MS);
    socket.on("close", () => clearTimeout(deadline));
    let test: Running | undefined;
    socket.on("data", (octets) => {
      try {
        for (let rest: Uint8Array = octets; rest.length > 0 && !socket.destroyed;) {
          const next = lines.read(rest);
          if (next === undefined) return;
          rest = rest.subarray(next.length);
          if (test !== undefined) this.#hear(test, next.message);
          else test = this.#admit(socket, salt, next.message);
          if (test === undefined) return;
          clearTimeout(deadline);
        }
      } catch {
        socket.destroy();
      }
    });
    socket.write(line({ salt }));
  }

  #admit(socket: Socket, salt: string, { key: tester, id, mac }: Message): Running | undefined {
    const key = typeof tester === "string" ? this.deps.keyOf(tester) : undefined;
    if (typeof tester !== "string" || key === undefined || !isCount(id) || !isMacOf(mac, key, salt, id)) {
      socket.end(line({ no: "unknown" }));
      return undefined;
    }
    const running = this.#running;
    const isSame = running?.tester === tester && running.id === id && running.sockets.size < CONNECTIONS;
    const reason = running === undefined ? this.deps.refuse(tester) : isSame ? undefined : "busy";
    if (reason !== undefined) {
      socket.end(line({ no: reason }));
      return undefined;
    }
    const test = running ?? this.#begin(tester, id);
    test.sockets.add(socket);
    this.#connections.working(`${socket.remoteAddress ?? ""}:${socket.remotePort}`); // until it closes
    socket.on("close", () => this.#end(test, undefined));
    socket.write(line({ go: true }));
    const octets = randomBytes(OCTETS_AT_ONCE);
    // One write in a turn of the event loop: on a link that takes all at once, nothing else would run.
    const send = (): void => void socket.write(octets, (error) => error ?? setImmediate(send));
    send();
    return test;
  }

  #begin(tester: string, id: number): Running {
    const deadline = setTimeout(() => this.#end(this.#running, undefined), WHOLE_MS).unref();
    const beganMs = performance.now();
    return (this.#running = { tester, id, sockets: new Set(), beganMs, deadline, lines: 0, arrived: new Map() });
  }

  #hear(test: Running, { octets, from, to, kbit, isSteady }: Message): void {
    test.lines += 1;
    if (test.lines > MOST_LINES) return this.#end(test, undefined);
    if (isCount(octets)) test.arrived.set(octets, performance.now());
    if (!isCount(from) || !isCount(to) || !isCount(kbit)) return;
    const [begin, end] = [test.arrived.get(from), test.arrived.get(to)];
    if (begin === undefined || end === undefined || end <= begin || to > octetsOf(test) || kbit > MAX_U32)
      return this.#end(test, undefined);
    const last = { atMs: end, octets: to };
    // Acknowledgements that are read together can give any rate. Only the whole test can show more than the tester says.
    const most = Math.max(kbit, kbitBetween({ atMs: test.beganMs, octets: 0 }, last));
    const own = Math.round(Math.min(most, kbitBetween({ atMs: begin, octets: from }, last)));
    const isNear = Math.abs(own - kbit) <= NEAR_SHARE * kbit;
    this.#end(test, { tester: test.tester, id: test.id, kbit: isNear ? kbit : own, isSteady: isSteady === true });
  }

  #end(test: Running | undefined, result: SentTest | undefined): void {
    if (test === undefined || this.#running !== test) return;
    this.#running = undefined;
    clearTimeout(test.deadline);
    const octets = octetsOf(test);
    for (const socket of test.sockets) socket.resetAndDestroy(); // what the kernel still has to send would take seconds on a slow link
    this.deps.ended(octets, result);
  }
}

function octetsOf({ sockets }: Running): number {
  return [...sockets].reduce((sum, socket) => sum + socket.bytesWritten, 0);
}
