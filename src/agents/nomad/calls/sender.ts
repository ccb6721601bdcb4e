/** Turns a description of a call into an HTTP request, with the client's token, region, namespace and limits. */
import type { Field } from "../../../base/fields.js";
import { AgentHttp, type HttpClient } from "../../http.js";
import { JsonListReader } from "../../json-list.js";
import { type OnSkipped, parseJsonBody } from "../../json.js";
import { type BlockingCallOptions, type Indexed, type NomadCall, type NomadCallOptions, NomadError } from "../call.js";
import { decodeIndexHeader, type SkipHandler } from "../decode.js";
import type { NomadSettings } from "../settings.js";

/** Nomad adds random jitter of up to a sixteenth to the wait of a blocking query. */
const WAIT_JITTER_FACTOR = 17 / 16;
/** A list that is decoded while it arrives can be this many times larger than other responses. */
const STREAMED_SIZE_FACTOR = 16;

export interface NomadLimits {
  timeoutMs: number;
  /** The maximum size of a response. The JSON of one node, or of one allocation with its job, takes about 10 kB. */
  maxBytes: number;
}

export type NomadSender = ReturnType<typeof createSender>;

/** Decodes the JSON of a response. The second parameter is the response's X-Nomad-Index header. */
type ResponseDecoder<T> = (value: unknown, next: string | undefined) => T;

/** Wraps a decoder so that it also returns the index for the next blocking query. */
export function withBlockingIndex<T>(of: (value: unknown) => T): ResponseDecoder<Indexed<T>> {
  return (value, next) => ({ value: of(value), index: decodeIndexHeader(next) });
}

export function createSender(
  settings: NomadSettings,
  limits: NomadLimits,
  onSkipped: OnSkipped,
  http: HttpClient = new AgentHttp({ agent: "Nomad", ErrorType: NomadError, ...settings }),
) {
  const httpCall = ({ body, query, stale, ...call }: NomadCall, { token, signal, timeoutMs }: NomadCallOptions) => ({
    ...call,
    signal,
    query: {
      ...(stale === true && { stale: "true" }),
      ...(settings.region !== null && { region: settings.region }),
      ...(settings.namespace !== null && { namespace: settings.namespace }),
      ...query,
    },
    token: token ?? settings.token,
    timeoutMs: timeoutMs ?? limits.timeoutMs,
    maxBytes: call.maxBytes ?? limits.maxBytes,
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const blockingCall = (call: NomadCall, options: BlockingCallOptions) => {
    const { index, waitMs = 0, timeoutMs = limits.timeoutMs } = options;
    if (index === undefined) return httpCall(call, options);
    return httpCall(
      { ...call, query: { ...call.query, index, wait: `${waitMs}ms` } },
      { ...options, timeoutMs: timeoutMs + waitMs * WAIT_JITTER_FACTOR },
    );
  };
  const send = <T>(call: NomadCall, read: ResponseDecoder<T>, options: BlockingCallOptions = {}): Promise<T> =>
    http.call(blockingCall(call, options), (response) =>
      read(
        call.mayBeEmpty === true ? undefined : parseJsonBody(response),
        response.headers["x-nomad-index"]?.toString(),
      ),
    );

  return {
    onSkipped,
    send,
    reloadTls: () => http.reloadTls(),
    /** Decodes a long list while it arrives. `skipped` counts the entries that were malformed or too large. */
    sendForList: <T>(call: NomadCall, entryField: Field<T>, options: BlockingCallOptions) => {
      let skipped = 0;
      const skip: SkipHandler = (entry) => {
        skipped += 1;
        onSkipped(call.operation, entry);
      };
      const list = new JsonListReader(entryField, skip, limits.maxBytes);
      const request = blockingCall({ maxBytes: limits.maxBytes * STREAMED_SIZE_FACTOR, ...call }, options);
      return http.call({ onChunk: (chunk) => list.push(chunk), ...request }, ({ headers }) => ({
        value: list.end(),
        index: decodeIndexHeader(headers["x-nomad-index"]?.toString()),
        skipped,
        sizeBytes: list.sizeBytes,
      }));
    },
    stream: (call: NomadCall, options: NomadCallOptions) => http.stream(httpCall(call, options)),
    /** Makes a client method that takes no argument except the options. */
    fixedCall:
      <T>(call: NomadCall, read: ResponseDecoder<T>) =>
      (options?: NomadCallOptions) =>
        send(call, read, options),
    /** Makes a client method that takes an ID or an ID prefix. */
    callById:
      <T>(call: (id: string) => NomadCall, read: ResponseDecoder<T>) =>
      (id: string, options?: BlockingCallOptions) =>
        send(call(id), read, options),
    /** Wraps a list decoder so that the entries that it skips are reported to `onSkipped`. */
    reportingSkips:
      <T>(operation: string, read: (value: unknown, skip: SkipHandler) => T) =>
      (value: unknown) =>
        read(value, (skipped) => onSkipped(operation, skipped)),
  };
}
