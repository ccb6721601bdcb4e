/** An HTTP answer before it is sent. JSON, except for metrics. */
export interface HttpResponse {
  status: number;
  body: string | Uint8Array;
  contentType?: string;
  headers?: Readonly<Record<string, string>>;
  allow?: string;
  /**
   * Sends more after the body, until it resolves. `send` waits for the client; `sleep` returns false once the client is
   * gone.
   */
  follow?: (send: (text: string) => Promise<void>, sleep: (ms: number) => Promise<boolean>) => Promise<void>;
  /** An internal error, for the log. */
  failure?: unknown;
}

export function jsonResponse(status: number, value: object): HttpResponse {
  return { status, body: `${JSON.stringify(value)}\n`, contentType: "application/json; charset=utf-8" };
}

export function errorResponse(status: number, error: string): HttpResponse {
  return jsonResponse(status, { error });
}
