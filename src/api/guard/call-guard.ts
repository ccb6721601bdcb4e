/**
 * What a gRPC server does with every call, whatever its service: it counts it (call-limits.ts), limits what it costs,
 * and can end it. This is an interceptor, because the handlers for health and reflection are not ours.
 *
 *   a client has `callMs` to send a request, and to receive an answer; then its connection is closed
 *   a stream gets its next message and answer when the client has received the last one, and has a limit of messages
 *
 * Health checks are not counted, so that a node does not look dead if a client uses up the calls.
 */
import { Metadata, ServerInterceptingCall, type ServerInterceptor, status } from "@grpc/grpc-js";
import type { Clock } from "../../runtime/clock.js";
import type { Connections } from "../../runtime/connections.js";
import { TokenBucket } from "../../runtime/token-bucket.js";
import { OVER_LIMIT } from "../messages/api-error.js";
import { type CallLimits, clientName } from "./call-limits.js";
import { identitiesOf } from "./certificate-identity.js";

type Call = Parameters<ServerInterceptor>[1];

const HEALTH_CHECK = "/grpc.health.v1.Health/Check";
/** Some clients accept only 8 KB in a trailer, where a space takes three bytes. */
const MAX_DETAILS_BYTES = 4 * 1024;

export class CallGuard {
  readonly #open = new Map<Call, { isStream: boolean; end: (code: status, details: string) => void }>();

  constructor(
    private readonly deps: {
      calls: CallLimits;
      streams: CallLimits;
      connections: Connections;
      clock: Pick<Clock, "monoMs">;
      /** Method path and status code, once for each call. */
      onAnswer?: ((path: string, code: number) => void) | undefined;
    },
  ) {}

  /** All open calls, or only the streams. grpc-js itself waits for a health watcher for ever, or gives no status. */
  end(which: "streams" | "all", code: status, details: string): void {
    for (const { isStream, end } of this.#open.values()) if (isStream || which === "all") end(code, details);
  }

  readonly interceptor: ServerInterceptor = ({ path, requestStream, responseStream }, call) => {
    const { connections, clock, onAnswer } = this.deps;
    const isStream = requestStream || responseStream;
    const limits = isStream ? this.deps.streams : this.deps.calls;
    const { perS, burst, callMs } = limits.budget;
    const settle = (code: number) => {
      if (this.#open.delete(call)) onAnswer?.(path, code);
    };
    /** If the handler sends something later, the call is closed. */
    const end = (code: status, details: string, metadata: Metadata | null = null) => {
      settle(code);
      call.sendStatus({ code, details, metadata });
    };
    this.#open.set(call, { isStream, end });
    const giveWay = () =>
      end(status.RESOURCE_EXHAUSTED, "this stream was closed to make room for another call: try again");
    const client = clientName(
      identitiesOf(call.getAuthContext().sslPeerCertificate),
      call.getConnectionInfo().remoteAddress,
    );
    const ticket = path === HEALTH_CHECK ? { end: () => {} } : limits.begin(client, isStream ? giveWay : undefined);
    if (ticket === undefined) {
      const metadata = new Metadata();
      metadata.set(OVER_LIMIT, "1");
      const details = "too many calls from this client or in total: try again in a second";
      return new ServerInterceptingCall(call, { start: () => end(status.RESOURCE_EXHAUSTED, details, metadata) });
    }

    const peer = call.getPeer();
    const share = new TokenBucket(perS, burst);
    let isOver = false;
    /** Answers that the client has not received. */
    let leaving = 0;
    let deliver: (() => void) | undefined;
    /** Ends this process's work on a request, for which the client has to wait. */
    let worked: (() => void) | undefined;
    let timer: NodeJS.Timeout | undefined;
    /** Restarts the time limit of the client. One that only receives does not have to send. */
    const moved = () => {
      clearTimeout(timer);
      if (isOver || worked !== undefined) return;
      // A status would wait behind unread answers, so the connection is closed instead.
      if (leaving > 0 || !isStream) timer = setTimeout(() => connections.cut(peer), callMs);
      else if (requestStream)
        timer = setTimeout(() => end(status.DEADLINE_EXCEEDED, `no message for ${callMs / 1_000} s`), callMs);
    };
    const answering = () => {
      worked?.();
      worked = undefined;
      moved();
    };
    const proceed = () => {
      const next = leaving > 0 ? undefined : deliver;
      if (next !== undefined) deliver = undefined;
      next?.();
    };
    const guarded = new ServerInterceptingCall(call, {
      start: (begin) => {
        moved();
        begin({
          onReceiveMessage: (message, next) => {
            if (isStream && !share.tryTake(clock.monoMs()))
              return end(status.RESOURCE_EXHAUSTED, `more than ${perS} messages a second on one stream`);
            moved();
            deliver = () => next(message);
            proceed();
          },
          onReceiveHalfClose: (next) => {
            if (!isStream) worked = connections.working(peer);
            moved();
            next();
          },
          // grpc-js emits this at the end of each call, when its last byte was sent or the stream was closed.
          onCancel: () => {
            isOver = true;
            answering();
            settle(status.CANCELLED);
            ticket.end();
          },
        });
      },
      sendStatus: (sent, next) => {
        answering();
        settle(sent.code ?? status.UNKNOWN);
        next({ ...sent, details: sendable(sent.details ?? "") });
      },
    });
    const send = guarded.sendMessage.bind(guarded);
    guarded.sendMessage = (message, written) => {
      leaving += 1;
      answering();
      send(message, () => {
        leaving -= 1;
        moved();
        written(); // may write the next at once
        proceed();
      });
    };
    return guarded;
  };
}

/** Well-formed and short. grpc-js throws for half a surrogate pair, which can come from the client's own text. */
function sendable(details: string): string {
  const bytes = Buffer.from(details, "utf8"); // half a pair becomes U+FFFD
  if (bytes.length <= MAX_DETAILS_BYTES) return bytes.toString("utf8");
  return `${bytes
    .subarray(0, MAX_DETAILS_BYTES)
    .toString("utf8")
    .replace(/\uFFFD$/, "")} …`;
}
