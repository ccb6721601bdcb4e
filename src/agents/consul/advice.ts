/**
 * Turns a failed connection to the Consul agent into advice for the operator: the cause, and the environment variable
 * to set. The log, /readyz and the CLI's output all use these sentences.
 */
import { shortageAdvice } from "../../beacon/diagnosis/causes/shortages.js";
import type { ConsulError } from "./api.js";

export interface ConnectionAdvice {
  text: string;
  /** True if the agent is running and a TLS setting is wrong, and false if the agent might simply be down. */
  isMisconfigured: boolean;
}

const INSTALL_ADVICE = "For installed sidecars, `hypercore install` renews the CAs.";

/** Each pattern is matched against the error codes and messages of Node.js and OpenSSL. The first match wins. */
const ADVICE_BY_TLS_ERROR: readonly [RegExp, (address: string) => string][] = [
  [
    /wrong.version.number|packet.length.too.long/i,
    (address) =>
      "This port does not use TLS. Set CONSUL_HTTP_ADDR to the agent's HTTPS port, " +
      `or to ${address.replace(/^https:/, "http:")} without CONSUL_HTTP_SSL.`,
  ],
  [
    /alert.(?:certificate.required|bad.certificate|unknown.ca|certificate.expired)/i,
    () =>
      "The agent requires a valid client certificate. Set CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY to one that Consul's CA signed.",
  ],
  [
    /UNABLE_TO_VERIFY_LEAF|UNABLE_TO_GET_ISSUER|SELF_SIGNED_CERT|CERT_SIGNATURE_FAILURE/,
    () =>
      "The agent's certificate is not trusted. Set CONSUL_CACERT to the file of Consul's CA. " +
      "With auto_encrypt or auto_config, append the roots of /v1/connect/ca/roots to that file. " +
      INSTALL_ADVICE,
  ],
  [
    /CERT_ALTNAME_INVALID/,
    () => "The agent's certificate is for another name. Set CONSUL_TLS_SERVER_NAME to a name in it.",
  ],
  [
    /CERT_HAS_EXPIRED|CERT_NOT_YET_VALID/,
    () =>
      `The agent's certificate has expired or is not valid yet. Renew it, or correct this host's clock. ${INSTALL_ADVICE}`,
  ],
];

const CONNECTION_LIMIT_ADVICE = "Raise limits.http_max_conns_per_client in its configuration, and run `consul reload`.";

/** Returns undefined if the error is not a connection problem, such as a missing ACL permission or a missing leader. */
export function connectionAdvice({ code, message, fields, cause }: ConsulError): ConnectionAdvice | undefined {
  const { address = "its address", errno = "", status, proxyAdvice } = fields;
  // Go's HTTP server and nginx respond to plain HTTP on a TLS port with status 400 and a message that names HTTPS.
  if (status === 400 && /\bHTTPS\b/.test(message)) {
    const text = address.startsWith("http:")
      ? `The agent expects HTTPS. Set CONSUL_HTTP_ADDR to ${address.replace(/^http:/, "https:")}.`
      : "The agent expects HTTPS. Set CONSUL_HTTP_SSL to true.";
    return { text, isMisconfigured: true };
  }
  // The servers' rate limit has the same status.
  if (status === 429 && /concurrent connections/.test(message))
    return { text: `The agent refuses further connections. ${CONNECTION_LIMIT_ADVICE}`, isMisconfigured: false };
  if (code === "protocol")
    return { text: "CONSUL_HTTP_ADDR must be the HTTP address of a Consul agent.", isMisconfigured: false };
  if (code !== "unreachable") return undefined;
  const reported = `${errno} ${(cause as Error | undefined)?.message ?? ""}`;
  const [, tlsAdvice] = ADVICE_BY_TLS_ERROR.find(([pattern]) => pattern.test(reported)) ?? [];
  return {
    text: tlsAdvice?.(address) ?? shortageAdvice(reported) ?? proxyAdvice ?? addressAdvice(errno, address),
    isMisconfigured: tlsAdvice !== undefined,
  };
}

function addressAdvice(errno: string, address: string): string {
  if (errno === "ECONNREFUSED" || errno === "ENOENT")
    return `Nothing listens on ${address}. Start the Consul agent, or set CONSUL_HTTP_ADDR to its address.`;
  if (errno === "EACCES" && address.startsWith("unix:"))
    return `This user may not open ${address}. Allow it with unix_sockets in the agent, or set CONSUL_HTTP_ADDR to another address.`;
  // At its limit, an older agent closes a new connection without a response, and so does any agent on its HTTPS port.
  if (errno === "ECONNRESET" || errno === "EPIPE")
    return `The agent closes new connections. ${CONNECTION_LIMIT_ADVICE} If ${address} is no agent, set CONSUL_HTTP_ADDR.`;
  return `The connection to ${address} fails. If the Consul agent runs, set CONSUL_HTTP_ADDR to its HTTP address.`;
}

/**
 * The text that separates the error from the advice in an outage's `detail`. Both share one field so that older clients
 * show the advice too.
 */
const ADVICE_SEPARATOR = ". Advice: ";

export function withAdvice(failure: string, advice: string | undefined): string {
  return advice === undefined ? failure : `${failure.replace(/\.$/, "")}${ADVICE_SEPARATOR}${advice}`;
}

/** Splits a text that withAdvice() made into the failure and the advice. */
export function splitAdvice(detail: string): { failure: string; advice?: string } {
  const at = detail.lastIndexOf(ADVICE_SEPARATOR);
  return at < 0
    ? { failure: detail }
    : { failure: detail.slice(0, at), advice: detail.slice(at + ADVICE_SEPARATOR.length) };
}
