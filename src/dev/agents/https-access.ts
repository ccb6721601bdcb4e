/**
 * Requests to a service with TLS and a token. `fetch` cannot use a certificate authority, so this uses node:https and
 * returns the same Response.
 */
import { request } from "node:https";
import { text } from "node:stream/consumers";

/** PEM texts, and Consul's token. */
export interface HttpsAccess {
  ca: string;
  cert: string;
  key: string;
  token: string;
}

export interface HttpsRequest {
  method?: string;
  body?: string | Uint8Array;
  signal?: AbortSignal;
  /** Instead of the access's token. */
  token?: string;
}

/** Rejects if there is no answer, or if the server's certificate is not signed by this authority for this host. */
export function fetchOverTls(
  url: string,
  { method = "GET", body, signal, token }: HttpsRequest,
  access: HttpsAccess,
): Promise<Response> {
  return new Promise((resolve, reject) => {
    const { ca, cert, key } = access;
    const headers = {
      "X-Consul-Token": token ?? access.token,
      ...(body !== undefined && { "Content-Length": Buffer.byteLength(body) }),
    };
    const asked = request(url, { method, ca, cert, key, headers, agent: false, signal }, (answer) => {
      text(answer).then((content) => resolve(new Response(content, { status: answer.statusCode ?? 500 })), reject);
    });
    asked.once("error", reject);
    asked.end(body);
  });
}
