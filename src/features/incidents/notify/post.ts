/**
 * Posts a message to the webhook. Errors have only a status or an error code, because the messages of Node.js and the
 * receiver's response can quote the secret URL. Redirects are not followed, because they would drop the body.
 */
import { urlToHttpOptions } from "node:url";
import { Interruption, sendRequest } from "../../../agents/http.js";
import { request } from "../../../agents/node-http.js";
import { connectionPool, routeThrough } from "../../../agents/proxy.js";
import type { Message } from "./messages.js";
import type { Webhook } from "../settings.js";

const POST_TIMEOUT_MS = 10_000;

const REASONS_BY_ERRNO: Partial<Record<string, string>> = {
  ECONNREFUSED: "connection refused",
  ECONNRESET: "connection closed",
  ENOTFOUND: "its name is not in DNS",
  EAI_AGAIN: "DNS does not respond",
};

export class WebhookError extends Error {
  override readonly name = "WebhookError";
  constructor(
    readonly code: "aborted" | "timeout" | "unreachable" | "rejected",
    message: string,
    /** The error is not transient if an operator must act. */
    readonly transient = true,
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
  const status = await send(webhook, JSON.stringify(message), timeoutMs, signal);
  if (status >= 200 && status < 300) return;
  const isTransient = status >= 500 || status === 408 || status === 429;
  const advice = isTransient ? "" : status < 400 ? " Use the URL that it redirects to." : " Check the URL.";
  throw new WebhookError("rejected", `The webhook responded with status ${status}.${advice}`, isTransient);
}

async function send({ url, proxy }: Webhook, body: string, timeoutMs: number, signal?: AbortSignal): Promise<number> {
  const agent = connectionPool({ secure: url().protocol === "https:", proxy });
  const headers = { "content-type": "application/json", "user-agent": "hypercore-ibrl" };
  const create = () =>
    request(routeThrough(proxy, url().origin, { ...urlToHttpOptions(url()), method: "POST", agent, headers }));
  try {
    return await sendRequest(create, { body, timeoutMs, signal }, (response) => response.destroy().statusCode ?? 0);
  } catch (error) {
    if (!(error instanceof Interruption)) throw unreachable((error as NodeJS.ErrnoException).code, proxy !== undefined);
    throw new WebhookError(error.code, `The webhook did not respond within ${timeoutMs / 1_000} s.`);
  } finally {
    agent.destroy();
  }
}

function unreachable(errno = "no connection", hasProxy: boolean): WebhookError {
  const advice = /CERT|SELF_SIGNED|LEAF/.test(errno) ? " If it has a private CA, set NODE_EXTRA_CA_CERTS." : "";
  const reason = REASONS_BY_ERRNO[errno] ?? errno;
  return new WebhookError(
    "unreachable",
    `Cannot reach the webhook${hasProxy ? " through the proxy" : ""} (${reason}).${advice}`,
  );
}
