/**
 * Selects the HTTP proxy for an agent. It follows the variables and rules of Go's HTTP clients
 * (golang.org/x/net/http/httpproxy), as `consul` and `nomad` do. A loopback address is never proxied.
 */
import { Agent as TlsAgent, type AgentOptions, type RequestOptions } from "node:https";
import { BlockList, isIP } from "node:net";
import { unescape } from "node:querystring";
import { connect, type ConnectionOptions } from "node:tls";
import { hostPortText } from "../base/text/figure-text.js";
import { Agent, request } from "../base/node/node-http.js";

export interface Proxy {
  host: string;
  port: number;
  headers: Readonly<Record<string, string>>;
}

const LOOPBACK_NO_PROXY = "localhost,127.0.0.0/8,::1";
/** A CONNECT request outlives a call that has timed out, so it needs its own timeout to release its socket. */
const TUNNEL_TIMEOUT_MS = 10_000;

export class ProxyRefusal extends Error {
  constructor(readonly status: number) {
    super(`the proxy answered ${status}`);
  }
}

export const proxyName = ({ host, port }: Proxy) => `the proxy ${hostPortText(host, port)}`;

const proxyVariable = (secure: boolean) => (secure ? "HTTPS_PROXY" : "HTTP_PROXY");

export function proxyAdvice({ secure, host }: { secure: boolean; host: string }): string {
  const name = proxyVariable(secure);
  return `The proxy is set in ${name} or ${name.toLowerCase()}. To connect without it, add ${host} to NO_PROXY.`;
}

/** Returns undefined if the connection is direct. It is direct too with an unusable value, which `onUnusable` is told. */
export function proxyFromEnv(
  env: Readonly<Record<string, string | undefined>>,
  { secure, host, port }: { secure: boolean; host: string; port: number },
  onUnusable?: (problem: string) => void,
): Proxy | undefined {
  const name = proxyVariable(secure);
  const value = env[name] || env[name.toLowerCase()] || "";
  const text = value.includes("://") ? value : `http://${value}`;
  const rules = `${LOOPBACK_NO_PROXY},${env["NO_PROXY"] || env["no_proxy"] || ""}`
    .split(",")
    .map((rule) => rule.trim());
  if (value === "" || rules.some((rule) => rule !== "" && matchesNoProxyRule(rule.toLowerCase(), host, port)))
    return undefined;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "http:" || url.hash.includes("@") || /["']/.test(url.host)) {
    onUnusable?.(`${name} must have the form http://USER:PASSWORD@HOST:PORT, without quotes, and with %23 for a #.`);
    return undefined;
  }
  // Unlike decodeURIComponent(), unescape() accepts a password with a bare `%`.
  const user = unescape(`${url.username}:${url.password}`);
  return {
    host: url.hostname.replace(/^\[(.*)\]$/, "$1"),
    port: Number(url.port || 80),
    headers: user === ":" ? {} : { "proxy-authorization": `Basic ${Buffer.from(user).toString("base64")}` },
  };
}

/**
 * Matches one NO_PROXY rule: `*`, an IP address, a CIDR range, or a domain with its subdomains. A rule with a port
 * matches only that port. An invalid range matches nothing, as in Go.
 */
function matchesNoProxyRule(rule: string, host: string, port: number): boolean {
  if (rule === "*") return true;
  const [, bracketed, plain = "", only] = /^(?:\[(.*)\]|([^:]*|.*:.*:.*?))(?::(\d+))?$/.exec(rule) ?? [];
  const name = bracketed ?? plain;
  if (only !== undefined && Number(only) !== port) return false;
  const [address = "", bits] = name.split("/");
  if (isIP(address) > 0) {
    const maxBits = isIP(address) === 6 ? 128 : 32;
    const isValidRange = bits === undefined || (/^\d+$/.test(bits) && Number(bits) <= maxBits);
    if (!isValidRange || isIP(host) === 0) return false;
    const range = new BlockList();
    const family = (ip: string) => (isIP(ip) === 6 ? "ipv6" : "ipv4");
    range.addSubnet(address, Number(bits ?? maxBits), family(address));
    return range.check(host, family(host));
  }
  const domain = name.replace(/^\*(?=\.)/, "");
  const wanted = host.toLowerCase().replace(/\.$/, "");
  return wanted === domain || wanted.endsWith(domain.startsWith(".") ? domain : `.${domain}`);
}

export function connectionPool(
  { secure, proxy }: { secure: boolean; proxy?: Proxy | undefined },
  options: AgentOptions = {},
): Agent {
  if (!secure) return new Agent(options);
  return proxy === undefined ? new TlsAgent(options) : new TunnelAgent(proxy, options);
}

/** Addresses a plain HTTP request for `origin` to the proxy. HTTPS takes the tunnel of its connection pool instead. */
export function routeThrough(
  proxy: Proxy | undefined,
  origin: string,
  options: Omit<RequestOptions, "headers"> & { headers: Proxy["headers"] },
): RequestOptions {
  if (proxy === undefined || options.protocol === "https:") return options;
  const headers = { host: origin.slice("http://".length), ...proxy.headers, ...options.headers };
  return { ...options, hostname: proxy.host, port: proxy.port, path: `${origin}${options.path}`, headers };
}

/**
 * Tunnels HTTPS through a proxy with CONNECT. The proxy only forwards bytes, so TLS ends at the agent. https-proxy-agent
 * has no timeout for a silent proxy, and passes a proxy's 403 on as the agent's own.
 */
class TunnelAgent extends TlsAgent {
  constructor(
    private readonly proxy: Proxy,
    options: AgentOptions,
  ) {
    super(options);
  }

  override createConnection(
    options: ConnectionOptions,
    done: (error: Error | null, socket?: unknown) => void,
  ): undefined {
    const { host = "", port = 443 } = options;
    const path = hostPortText(host, port);
    const tunnel = request({ ...this.proxy, method: "CONNECT", path, headers: { host: path, ...this.proxy.headers } });
    const timer = setTimeout(
      () => tunnel.destroy(new Error(`${proxyName(this.proxy)} did not answer`)),
      TUNNEL_TIMEOUT_MS,
    ).unref();
    tunnel
      .once("connect", ({ statusCode = 0 }, socket) => {
        clearTimeout(timer);
        if (statusCode === 200) return done(null, connect({ ...options, socket }));
        socket.destroy();
        done(new ProxyRefusal(statusCode));
      })
      .once("error", done)
      .end();
  }
}
