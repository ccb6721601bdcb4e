/**
 * Authorizes HTTP requests that change something or read logs. Such a request must come from an authenticated caller
 * and not from another site's web page, and a POST must contain JSON. This prevents CSRF: a web page can send forms and
 * plain text anywhere, but JSON and custom headers need a CORS permission, which this server never grants.
 */
import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { type Caller, CallerError, type CallerGuard, type Credentials } from "../guard/caller.js";
import { certificateIdentities } from "../guard/certificate-identity.js";
import { isOwnOrigin } from "../guard/host-guard.js";
import { type HttpResponse, errorResponse } from "./http-route.js";

const HTTP_STATUS_BY_CALLER_ERROR = { unauthenticated: 401, denied: 403 } as const;

/**
 * Authorizes an HTTP request from its headers, without reading its body. Resolves with the caller or with an error
 * response, and rejects with UnavailableError or an internal error.
 */
export async function authorizeChangeRequest(
  request: IncomingMessage,
  guard: CallerGuard,
  signal: AbortSignal,
): Promise<{ caller: Caller } | { refusal: HttpResponse }> {
  const { origin, host } = request.headers;
  const site = request.headers["sec-fetch-site"];
  if (
    (origin !== undefined && !isOwnOrigin(origin, host)) ||
    (site !== undefined && site !== "same-origin" && site !== "none")
  ) {
    return { refusal: errorResponse(403, "web pages of other sites are not allowed to make changes") };
  }
  if (request.method === "POST" && !/^application\/json\s*(?:;|$)/i.test(request.headers["content-type"] ?? "")) {
    return { refusal: errorResponse(415, "the Content-Type must be application/json") };
  }
  try {
    return { caller: await guard.admit(credentialsOf(request), signal) };
  } catch (error) {
    if (!(error instanceof CallerError)) throw error;
    return { refusal: errorResponse(HTTP_STATUS_BY_CALLER_ERROR[error.code], error.message) };
  }
}

export function credentialsOf({ socket, headers }: IncomingMessage): Credentials {
  const [nomadToken] = [headers["x-nomad-token"]].flat();
  return { identities: clientCertificateIdentities(socket), authorization: headers.authorization, nomadToken };
}

/** Returns the names in the client's certificate, or an empty list if the connection has no verified certificate. */
export function clientCertificateIdentities(socket: Socket): string[] {
  return socket instanceof TLSSocket && socket.authorized ? certificateIdentities(socket.getPeerCertificate()) : [];
}
