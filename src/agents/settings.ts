/**
 * Parses the settings that Consul and Nomad have in common. They come from the environment variables of the `consul`
 * and `nomad` commands and mean the same here. An empty variable counts as unset.
 *
 * Those commands only warn about an invalid boolean. Here it is an error, because ignoring it could turn TLS off. No
 * message quotes a value, because it could be a token in the wrong variable.
 */
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { hostPortText } from "../base/text/figure-text.js";
import { type Proxy, proxyFromEnv } from "./proxy.js";
import {
  parseGoBoolean,
  parseHostAndPort,
  parsePathSetting,
  SettingsError,
  parseTokenSetting,
  trimAndUnquote,
} from "../base/node/setting-text.js";

export type Environment = Readonly<Record<string, string | undefined>>;

/** Go programs and Node.js share these variables, which set the trusted CAs and the HTTP proxy. */
export const CA_AND_PROXY_VARIABLES = [
  "SSL_CERT_FILE",
  "SSL_CERT_DIR",
  "NODE_EXTRA_CA_CERTS",
  ...["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].flatMap((name) => [name, name.toLowerCase()]),
] as const;

export interface AgentAddress {
  secure: boolean;
  /** An IPv6 address is stored without brackets. */
  host: string;
  port: number;
  /** The prefix is "/prefix" if the agent is behind a reverse proxy, and otherwise empty. */
  pathPrefix: string;
  socketPath: string | null;
  proxy?: Proxy;
}

export interface AgentTls {
  verify: boolean;
  caFile: string | null;
  /** The directory of PEM files that is used if there is no `caFile`. */
  caPath: string | null;
  certFile: string | null;
  keyFile: string | null;
  /** If this is set, the agent's certificate must have this name instead of the address's host name. */
  serverName: string | null;
  /** The files and directories that add CAs to the system's. They are used if there is no `caFile` and no `caPath`. */
  alsoTrusted?: readonly string[];
}

export function textFromEnv(env: Environment, variable: string): string | null {
  return trimAndUnquote(env[variable] ?? "") || null;
}

export function pathFromEnv(env: Environment, variable: string): string | null {
  return env[variable] ? parsePathSetting(variable, env[variable]) : null;
}

/**
 * Throws SettingsError if the path looks like a token, because a later "does not exist" error would print the token.
 */
export function checkTokenFilePath(where: string, path: string): string {
  if (!/^[\da-f-]{32,}$/i.test(path) || existsSync(path)) return path;
  throw new SettingsError(where, "looks like a token. Write the path of the file that contains it");
}

/** Completes an address such as `:8500` with 127.0.0.1, as Go's clients do. */
export function withDefaultLoopbackHost(address: string): string {
  return address.replace(/^(?=:\d+$)/, "127.0.0.1");
}

export function booleanFromEnv(env: Environment, variable: string): boolean | null {
  const value = textFromEnv(env, variable);
  const found = parseGoBoolean(value ?? "");
  if (value !== null && found === undefined) throw new SettingsError(variable, "not a boolean: write true or false");
  return found ?? null;
}

export function tokenFromEnv(env: Environment, variable: string): string | null {
  return env[variable] ? parseTokenSetting(variable, env[variable]) : null;
}

/** Returns the variable's credentials in the form USER:PASSWORD, or null if it is unset. */
export function basicAuthFromEnv(env: Environment, variable: string): string | null {
  // Only line ends are trimmed, because a password can contain spaces.
  const value = env[variable]?.replace(/[\r\n]+$/, "") || null;
  return value === null || value.includes(":") ? value : `${value}:`;
}

/** Reads the TLS settings from the variables `PREFIX_CACERT`, `PREFIX_CLIENT_CERT` and so on. */
export function tlsFromEnv(env: Environment, prefix: "CONSUL" | "NOMAD", verify: boolean): AgentTls {
  const [certFile, keyFile] = [pathFromEnv(env, `${prefix}_CLIENT_CERT`), pathFromEnv(env, `${prefix}_CLIENT_KEY`)];
  if (certFile !== null && keyFile === null)
    throw new SettingsError(
      `${prefix}_CLIENT_KEY`,
      `needed beside ${prefix}_CLIENT_CERT: the path of the key's PEM file`,
    );
  if (keyFile !== null && certFile === null)
    throw new SettingsError(
      `${prefix}_CLIENT_CERT`,
      `needed beside ${prefix}_CLIENT_KEY: the path of the certificate's PEM file`,
    );
  const serverName = serverNameFromEnv(env, `${prefix}_TLS_SERVER_NAME`);
  const { SSL_CERT_FILE, SSL_CERT_DIR = "", NODE_EXTRA_CA_CERTS } = env;
  const alsoTrusted = [SSL_CERT_FILE, ...SSL_CERT_DIR.split(":"), NODE_EXTRA_CA_CERTS].flatMap((path) => path || []);
  return {
    verify,
    caFile: pathFromEnv(env, `${prefix}_CACERT`),
    caPath: pathFromEnv(env, `${prefix}_CAPATH`),
    certFile,
    keyFile,
    serverName,
    ...(alsoTrusted.length > 0 && { alsoTrusted }),
  };
}

/**
 * Reads the TLS server name from a variable. A port after the name is ignored, as in the `consul` command
 * (SetupTLSConfig).
 */
function serverNameFromEnv(env: Environment, variable: string): string | null {
  const value = textFromEnv(env, variable);
  if (value === null) return null;
  const name = parseHostAndPort(value)?.host;
  if (name !== undefined) return name;
  throw new SettingsError(
    variable,
    "not a host name: write the name in the agent's certificate, such as server.dc1.consul",
  );
}

const ADDRESS_HINT =
  "write host:port with a port from 1 to 65535, http://host:port, https://host:port, [IPv6]:port or unix:///path/to/socket";

/**
 * Parses an agent's address. The port defaults to 80 or 443, by scheme. `ssl` forces TLS, even for an `http://`
 * address.
 */
export function addressFromEnv(env: Environment, variable: string, fallback: string, ssl = false): AgentAddress {
  const value = textFromEnv(env, variable) ?? fallback;
  const [, given = "", rest = ""] = /^(?:(.*?):\/\/)?(.*)$/s.exec(value) ?? [];
  const scheme = given.toLowerCase();
  const secure = ssl || scheme === "https";
  const defaultPort = secure ? 443 : 80;
  if (scheme === "unix") {
    if (!rest.startsWith("/"))
      throw new SettingsError(variable, "the socket's path is not absolute: write unix:///path/to/socket");
    return { secure, host: "localhost", port: defaultPort, pathPrefix: "", socketPath: rest };
  }
  if (!["", "http", "https"].includes(scheme)) throw new SettingsError(variable, `unknown scheme: ${ADDRESS_HINT}`);
  if (rest.includes("@")) {
    const authVariable = variable.replace(/_.*/, "_HTTP_AUTH");
    throw new SettingsError(
      variable,
      `a user name is not allowed here: for a proxy's password, set ${authVariable} to USER:PASSWORD`,
    );
  }
  const [, at = "", path = ""] = /^([^/]*)(\/[^?#\s]*)?$/.exec(rest) ?? [];
  const { host, port = defaultPort } =
    (isIP(at) === 6 ? undefined : parseHostAndPort(withDefaultLoopbackHost(at))) ?? {};
  if (host === undefined || port === 0) throw new SettingsError(variable, `not an address: ${ADDRESS_HINT}`);
  const pathPrefix = path.replace(/\/+$/, "").replace(/\/v1$/, ""); // Each request adds the API version itself.
  if (scheme === "" && pathPrefix !== "")
    throw new SettingsError(variable, "a path needs a scheme: write http://host:port/prefix");
  const proxy = proxyFromEnv(env, { secure, host, port });
  return { secure, host, port, pathPrefix, socketPath: null, ...(proxy && { proxy }) };
}

/** Formats an address for messages and logs. The result contains no secret. */
export function displayAddress({ secure, host, port, pathPrefix, socketPath }: AgentAddress): string {
  if (socketPath !== null) return `unix://${socketPath}`;
  return `${secure ? "https" : "http"}://${hostPortText(host, port)}${pathPrefix}`;
}
