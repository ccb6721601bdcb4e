/**
 * Parses the settings for Consul from the environment variables that the `consul` command uses (consul api/api.go). No
 * file is read.
 */
import {
  addressIn,
  type AgentAddress,
  type AgentTls,
  basicAuthIn,
  booleanIn,
  type Environment,
  pathIn,
  textIn,
  tlsIn,
  tokenIn,
  tokenPathOf,
} from "../settings.js";
import { SettingsError } from "../typed-text.js";

export interface ConsulSettings {
  address: AgentAddress;
  tls: AgentTls;
  /** This token is used if there is no token file, or if that file is empty. */
  token: string | null;
  tokenFile: string | null;
  /** The credentials have the form USER:PASSWORD. */
  basicAuth: string | null;
  /** Null selects the agent's own datacenter. */
  datacenter: string | null;
}

/** Throws SettingsError if a variable is invalid. */
export function consulSettingsFrom(env: Environment): ConsulSettings {
  for (const variable of ["CONSUL_NAMESPACE", "CONSUL_PARTITION"]) {
    // Open-source Consul has only the namespace and the partition "default".
    if (![null, "default"].includes(textIn(env, variable)))
      throw new SettingsError(
        variable,
        "IBRL does not support namespaces and admin partitions of Consul Enterprise: unset it",
      );
  }
  const datacenter = textIn(env, "CONSUL_DATACENTER");
  if (datacenter !== null && !/^[\w-]+$/.test(datacenter))
    throw new SettingsError("CONSUL_DATACENTER", "not a datacenter name: letters, digits, - and _ only");
  const tokenFile = pathIn(env, "CONSUL_HTTP_TOKEN_FILE");
  return {
    address: addressIn(env, "CONSUL_HTTP_ADDR", "127.0.0.1:8500", booleanIn(env, "CONSUL_HTTP_SSL") ?? false),
    tls: tlsIn(env, "CONSUL", booleanIn(env, "CONSUL_HTTP_SSL_VERIFY") ?? true),
    token: tokenIn(env, "CONSUL_HTTP_TOKEN"),
    tokenFile: tokenFile && tokenPathOf("CONSUL_HTTP_TOKEN_FILE", tokenFile),
    basicAuth: basicAuthIn(env, "CONSUL_HTTP_AUTH"),
    datacenter,
  };
}
