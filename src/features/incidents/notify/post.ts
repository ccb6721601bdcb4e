/**
 * Posts a message to the webhook. Errors have only a status or an error code, because the messages of Node.js and the
 * receiver's response can quote the secret URL. Redirects are not followed, because they would drop the body.
 */
import { Agent as TlsAgent } from "node:https";
import { urlToHttpOptions } from "node:url";
import { Agent, request } from "../../../agents/node-http.js";
import { TunnelAgent } from "../../../agents/proxy.js";
import type { Message } from "./messages.js";
import type { Webhook } from "./settings.js";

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
  const { protocol, host, origin } = url();
  const target = urlToHttpOptions(url());
  const isSecure = protocol === "https:";
  const agent = !isSecure ? new Agent() : proxy === undefined ? new TlsAgent() : new TunnelAgent(proxy, {});
  const headers = { "content-type": "application/json", "user-agent": "hypercore-ibrl" };
  const viaProxy = proxy !== undefined &&
    !isSecure && {
      hostname: proxy.host,
      port: proxy.port,
      path: `${origin}${target.path}`,
      headers: { ...headers, ...proxy.headers, host },
    };
  const { promise, resolve, reject } = deferred();
  const onAbort = () => reject(new WebhookError("aborted", "aborted"));
  const timer = setTimeout(
    () => reject(new WebhookError("timeout", `The webhook did not respond within ${timeoutMs / 1_000} s.`)),
    timeoutMs,
  );
  signal?.addEventListener("abort", onAbort);
  const sent = request({ ...target, method: "POST", agent, headers, ...viaProxy })
    .on("response", (response) => resolve(response.on("error", () => {}).statusCode ?? 0))
    .on("error", ({ code }: NodeJS.ErrnoException) => reject(unreachable(code, proxy !== undefined)))
    .end(body);
  try {
    return await promise;
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", onAbort);
    sent.destroy();
    agent.destroy();
  }
}

function deferred() {
  let resolve!: (status: number) => void;
  let reject!: (error: WebhookError) => void;
  const promise = new Promise<number>((...settle) => ([resolve, reject] = settle));
  return { promise, resolve, reject };
}

function unreachable(errno = "no connection", hasProxy: boolean): WebhookError {
  const advice = /CERT|SELF_SIGNED|LEAF/.test(errno) ? " If it has a private CA, set NODE_EXTRA_CA_CERTS." : "";
  const reason = REASONS_BY_ERRNO[errno] ?? errno;
  return new WebhookError(
    "unreachable",
    `Cannot reach the webhook${hasProxy ? " through the proxy" : ""} (${reason}).${advice}`,
  );
}
