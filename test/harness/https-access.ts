/**
 * Sends HTTPS requests with a client certificate and a token. `fetch` cannot be given a certificate authority, so this
 * uses node:https and returns the same Response type.
 */
import { request } from "node:https";
import { text } from "node:stream/consumers";
import type { SecuredFetch } from "../../src/dev/agents/security.js";

/** The credentials for a secured agent: CA certificate, client certificate and key as PEM text, and a Consul token. */
export interface HttpsAccess {
  ca: string;
  cert: string;
  key: string;
  token: string;
}

/** The result rejects if there is no response, or if the given CA did not sign the server's certificate for this host. */
export function fetchOverTls(access: HttpsAccess): SecuredFetch {
  return (url, { method = "GET", body, signal, token }) =>
    new Promise((resolve, reject) => {
      const { ca, cert, key } = access;
      const headers = {
        "X-Consul-Token": token ?? access.token,
        ...(body !== undefined && { "Content-Length": Buffer.byteLength(body) }),
      };
      const outgoing = request(url, { method, ca, cert, key, headers, agent: false, signal }, (response) => {
        text(response).then(
          (content) => resolve(new Response(content, { status: response.statusCode ?? 500 })),
          reject,
        );
      });
      outgoing.once("error", reject);
      outgoing.end(body);
    });
}
