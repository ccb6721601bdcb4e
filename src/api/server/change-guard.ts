/**
 * Checks HTTP requests that change something or read logs. They must be a POST with JSON (or a GET of logs), not from
 * another site's web page, and from a known caller. A web page in the operator's browser can send forms and plain text
 * to any address, but not JSON or our headers without permission (CORS), which this server never gives.
 */
import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { type Caller, CallerError, type CallerGuard } from "../guard/caller.js";
import { identitiesOf } from "../guard/certificate-identity.js";
import { isOwnOrigin } from "../guard/host-guard.js";
import { type HttpResponse, errorResponse } from "./http-response.js";

const STATUS = { unauthenticated: 401, denied: 403, unavailable: 503 } as const;

/** Reads only headers. Rejects only for internal errors. */
export async function admitChange(
  request: IncomingMessage,
  guard: CallerGuard,
  signal: AbortSignal,
): Promise<{ caller: Caller } | { refusal: HttpResponse }> {
  const { origin, host, authorization } = request.headers;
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
  const nomadToken = request.headers["x-nomad-token"];
  try {
    const caller = await guard.admit(
      {
        identities: identitiesOfPeer(request.socket),
        authorization,
        nomadToken: Array.isArray(nomadToken) ? nomadToken[0] : nomadToken,
      },
      signal,
    );
    return { caller };
  } catch (error) {
    if (!(error instanceof CallerError)) throw error;
    return { refusal: errorResponse(STATUS[error.code], error.message) };
  }
}

/** Empty without TLS, or without a verified certificate. */
export function identitiesOfPeer(socket: Socket): string[] {
  return socket instanceof TLSSocket && socket.authorized ? identitiesOf(socket.getPeerCertificate()) : [];
}
