/**
 * Posts a message to the webhook. Errors have only a status or an error code, because the messages of Node.js and the
 * receiver's response can quote the secret URL. Redirects are not followed, because they would drop the body.
 */
import type { IncomingMessage } from "node:http";
import { urlToHttpOptions } from "node:url";
import { Interruption, sendRequest } from "../../../agents/http.js";
import { request } from "../../../base/node/node-http.js";
import { connectionPool, ProxyRefusal, routeThrough } from "../../../agents/proxy.js";
import { bodyOf, type Message } from "./messages.js";
import type { Webhook } from "../settings.js";

const POST_TIMEOUT_MS = 10_000;

const REASONS_BY_ERRNO: Partial<Record<string, string>> = {
  ECONNREFUSED: "connection refused",
  ECONNRESET: "connection closed",
  ENOTFOUND: "host name not found in DNS",
  EAI_AGAIN: "DNS does not respond",
  EPROTO: "the port does not use TLS, or only a TLS version that this node rejects",
  ERR_TLS_CERT_ALTNAME_INVALID: "its certificate is for a different host name",
  CERT_HAS_EXPIRED: "its certificate has expired",
};
/** These statuses can be about the body. A web application firewall refuses one with 403 or 406. */
const BODY_STATUSES = [400, 403, 406, 413, 415, 422];

export class WebhookError extends Error {
  override readonly name = "WebhookError";
  constructor(
    readonly code: "aborted" | "timeout" | "unreachable" | "rejected",
    message: string,
    /** The error is not transient if an operator must act. */
    readonly transient = true,
    /** `body` is present if another body might pass. */
    readonly response: { body?: "refused" | "failed" | undefined; retryAfterMs?: number | undefined } = {},
  ) {
    super(message);
  }
}

/** Resolves if the receiver responds with a status of 2xx. Rejects with WebhookError. */
export async function postMessage(
  webhook: Webhook,
  message: Message,
  { signal, timeoutMs = POST_TIMEOUT_MS }: { signal?: AbortSignal; timeoutMs?: number } = {},
): Promise<void> {
  const { statusCode = 0, headers } = await send(
    webhook,
    JSON.stringify(bodyOf(message, webhook.format)),
    timeoutMs,
    signal,
  );
  if (statusCode >= 200 && statusCode < 300) return;
  // A proxy responds to plain HTTP in the webhook's place.
  const isProxied = webhook.proxy !== undefined && webhook.url().protocol === "http:";
  if (isProxied && statusCode === 407) throw proxyError(statusCode);
  throw statusError(statusCode, headers["retry-after"], isProxied ? "The webhook or the proxy" : "The webhook");
}

/** `retryAfter` has seconds or a date (RFC 9110, 10.2.3). */
export function statusError(status: number, retryAfter = "", who = "The webhook"): WebhookError {
  const isTransient = status >= 500 || status === 408 || status === 429;
  const waitMs = Number(retryAfter) * 1_000 || Date.parse(retryAfter) - Date.now();
  const message = `${who} responded with status ${status}.${isTransient ? "" : ` ${adviceOn(status)}`}`;
  const body = BODY_STATUSES.includes(status) ? "refused" : status === 500 ? "failed" : undefined;
  return new WebhookError("rejected", message, isTransient, waitMs > 0 ? { retryAfterMs: waitMs } : { body });
}

function adviceOn(status: number): string {
  if (status < 400) return "Use the URL that the webhook redirects to.";
  if (status === 413) return "The message is too large for the webhook.";
  const isAboutBody = status !== 403 && BODY_STATUSES.includes(status);
  return isAboutBody ? "The message body was rejected: check --notify-format." : "Check the URL.";
}

function proxyError(status: number): WebhookError {
  const advice =
    status === 407
      ? "Check the user name and password in the proxy's URL."
      : "Check that the proxy allows connections to the webhook.";
  return new WebhookError("unreachable", `The proxy responded with status ${status}. ${advice}`, status >= 500);
}

async function send(
  { url, proxy }: Webhook,
  body: string,
  timeoutMs: number,
  signal?: AbortSignal,
): Promise<IncomingMessage> {
  const agent = connectionPool({ secure: url().protocol === "https:", proxy });
  const headers = { "content-type": "application/json", "user-agent": "hypercore-ibrl" };
  const create = () =>
    request(routeThrough(proxy, url().origin, { ...urlToHttpOptions(url()), method: "POST", agent, headers }));
  try {
    return await sendRequest(create, { body, timeoutMs, signal }, (response) => response.destroy());
  } catch (error) {
    if (error instanceof ProxyRefusal) throw proxyError(error.status);
    if (!(error instanceof Interruption)) throw unreachable((error as NodeJS.ErrnoException).code, proxy !== undefined);
    throw new WebhookError(error.code, `The webhook did not respond within ${timeoutMs / 1_000} s.`);
  } finally {
    agent.destroy();
  }
}

function unreachable(errno = "no connection", hasProxy: boolean): WebhookError {
  const reason = REASONS_BY_ERRNO[errno] ?? errno;
  const advice = /CERT|SELF_SIGNED|LEAF/.test(reason)
    ? " If the webhook uses a private CA, set NODE_EXTRA_CA_CERTS to that CA's file."
    : "";
  return new WebhookError(
    "unreachable",
    `Cannot reach the webhook${hasProxy ? " through the proxy" : ""} (${reason}).${advice}`,
  );
}
