/**
 * Applies the call limits (call-limits.ts), timeouts and backpressure to every call of a gRPC server. It is an
 * interceptor so that it also covers the health and reflection handlers, which come from libraries.
 *
 * A client has `callMs` to send a request, and again to read a response, before its connection is closed. A stream has
 * a rate limit, and its next request reaches the handler only after the client has read the previous responses.
 *
 * Health checks are exempt from the call limits, so that a node does not look dead when a client exhausts them.
 */
import { Metadata, ServerInterceptingCall, type ServerInterceptor, status } from "@grpc/grpc-js";
import type { Clock } from "../../runtime/clock.js";
import type { Connections } from "../../runtime/limits/connections.js";
import { TokenBucket } from "../../runtime/limits/token-bucket.js";
import { OVER_LIMIT_TRAILER } from "../messages/api-error.js";
import { type CallLimits, clientName } from "./call-limits.js";
import { certificateIdentities } from "./certificate-identity.js";

type InterceptedCall = Parameters<ServerInterceptor>[1];

const HEALTH_CHECK_PATH = "/grpc.health.v1.Health/Check";
/**
 * The status text is limited because some gRPC clients accept only 8 KB of trailers, and percent-encoding makes the
 * text longer.
 */
const MAX_STATUS_DETAILS_BYTES = 4 * 1024;

export interface CallGuardDeps {
  /** `calls` limits the unary calls and `streams` the streaming ones. Both can be the same object. */
  calls: CallLimits;
  streams: CallLimits;
  connections: Connections;
  clock: Pick<Clock, "monoMs">;
  /** Receives the method path and the status code once for each call. */
  onResponse?: ((path: string, code: number) => void) | undefined;
}

export class CallGuard {
  readonly #openCalls = new Map<InterceptedCall, { isStream: boolean; end: (code: status, details: string) => void }>();

  constructor(private readonly deps: CallGuardDeps) {}

  /**
   * Ends the open calls, or only the streams, with the given status. At shutdown, grpc-js would either wait forever for
   * a health watch or drop the calls without a status.
   */
  endOpenCalls(which: "streams" | "all", code: status, details: string): void {
    for (const { isStream, end } of this.#openCalls.values()) if (isStream || which === "all") end(code, details);
  }

  readonly interceptor: ServerInterceptor = ({ path, requestStream, responseStream }, call) => {
    const { connections, clock, onResponse } = this.deps;
    const isStream = requestStream || responseStream;
    const limits = isStream ? this.deps.streams : this.deps.calls;
    const { perS, burst, callMs } = limits.budget;
    const reportStatus = (code: number) => {
      if (this.#openCalls.delete(call)) onResponse?.(path, code);
    };
    /** Ends the call early. Anything that the handler sends afterwards goes to a closed call. */
    const end = (code: status, details: string, metadata: Metadata | null = null) => {
      reportStatus(code);
      call.sendStatus({ code, details, metadata });
    };
    this.#openCalls.set(call, { isStream, end });
    const onEvicted = () =>
      end(status.RESOURCE_EXHAUSTED, "this stream was closed to make room for another call: try again");
    const client = clientName(
      certificateIdentities(call.getAuthContext().sslPeerCertificate),
      call.getConnectionInfo().remoteAddress,
    );
    const slot =
      path === HEALTH_CHECK_PATH ? { end: () => {} } : limits.begin(client, isStream ? onEvicted : undefined);
    if (slot === undefined) {
      const metadata = new Metadata();
      metadata.set(OVER_LIMIT_TRAILER, "1");
      const details = "too many calls from this client or in total: try again in a second";
      return new ServerInterceptingCall(call, { start: () => end(status.RESOURCE_EXHAUSTED, details, metadata) });
    }

    const peer = call.getPeer();
    const messageRate = new TokenBucket(perS, burst);
    let hasEnded = false;
    /** The number of responses that were sent but are not yet written to the client. */
    let unwrittenResponses = 0;
    /** A received request waits here until all earlier responses are written. */
    let pendingRequest: (() => void) | undefined;
    /**
     * The function is set while the handler works on a unary request. Calling it marks the connection as idle again.
     */
    let endRequest: (() => void) | undefined;
    let timer: NodeJS.Timeout | undefined;
    /**
     * Restarts the timeout, which runs only while the server waits for the client to send or to read. It does not run
     * on an idle server-streaming call.
     */
    const restartTimeout = () => {
      clearTimeout(timer);
      if (hasEnded || endRequest !== undefined) return;
      // A status would queue behind the unread responses, so the connection is closed instead.
      if (unwrittenResponses > 0 || !isStream) timer = setTimeout(() => connections.destroy(peer), callMs);
      else if (requestStream)
        timer = setTimeout(() => end(status.DEADLINE_EXCEEDED, `no message for ${callMs / 1_000} s`), callMs);
    };
    const onResponding = () => {
      endRequest?.();
      endRequest = undefined;
      restartTimeout();
    };
    const deliverPendingRequest = () => {
      const next = unwrittenResponses > 0 ? undefined : pendingRequest;
      if (next !== undefined) pendingRequest = undefined;
      next?.();
    };
    const guarded = new ServerInterceptingCall(call, {
      start: (begin) => {
        restartTimeout();
        begin({
          onReceiveMessage: (message, next) => {
            if (isStream && !messageRate.tryTake(clock.monoMs()))
              return end(status.RESOURCE_EXHAUSTED, `more than ${perS} messages a second on one stream`);
            restartTimeout();
            pendingRequest = () => next(message);
            deliverPendingRequest();
          },
          onReceiveHalfClose: (next) => {
            if (!isStream) endRequest = connections.beginRequest(peer);
            restartTimeout();
            next();
          },
          // grpc-js emits this at the end of every call, after its last byte is sent or its stream is closed.
          onCancel: () => {
            hasEnded = true;
            onResponding();
            reportStatus(status.CANCELLED);
            slot.end();
          },
        });
      },
      sendStatus: (sent, next) => {
        onResponding();
        reportStatus(sent.code ?? status.UNKNOWN);
        next({ ...sent, details: sanitizeDetails(sent.details ?? "") });
      },
    });
    const send = guarded.sendMessage.bind(guarded);
    guarded.sendMessage = (message, written) => {
      unwrittenResponses += 1;
      onResponding();
      send(message, () => {
        unwrittenResponses -= 1;
        restartTimeout();
        written(); // This callback may send the next response synchronously.
        deliverPendingRequest();
      });
    };
    return guarded;
  };
}

/**
 * Makes a status text well-formed and truncates it. grpc-js throws on a lone surrogate, which the client's own text can
 * contain.
 */
function sanitizeDetails(details: string): string {
  const bytes = Buffer.from(details, "utf8"); // A lone surrogate becomes U+FFFD.
  if (bytes.length <= MAX_STATUS_DETAILS_BYTES) return bytes.toString("utf8");
  return `${bytes
    .subarray(0, MAX_STATUS_DETAILS_BYTES)
    .toString("utf8")
    .replace(/\uFFFD$/, "")} …`;
}
