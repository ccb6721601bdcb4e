/** A route's handler returns this description of an HTTP response, which http-server.ts then sends. */
export interface HttpResponse {
  status: number;
  body: string | Uint8Array;
  contentType?: string;
  headers?: Readonly<Record<string, string>>;
  /** The field is the Allow header of a 405 response. */
  allow?: string;
  /**
   * If the field is set, the response is a stream that ends when this function resolves. `send` waits while the client
   * does not read. `sleep` resolves with false once the client has disconnected.
   */
  stream?: (send: (text: string) => Promise<void>, sleep: (ms: number) => Promise<boolean>) => Promise<void>;
  /** The field is the internal error that caused this response. It is only for the log. */
  failure?: unknown;
}

export function jsonResponse(status: number, value: object): HttpResponse {
  return { status, body: `${JSON.stringify(value)}\n`, contentType: "application/json; charset=utf-8" };
}

export function errorResponse(status: number, error: string): HttpResponse {
  return jsonResponse(status, { error });
}
