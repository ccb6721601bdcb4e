/**
 * Parses the settings for Consul from the environment variables that the `consul` command uses (consul api/api.go). No
 * file is read.
 */
import {
  addressFromEnv,
  type AgentAddress,
  type AgentTls,
  basicAuthFromEnv,
  booleanFromEnv,
  type Environment,
  pathFromEnv,
  textFromEnv,
  tlsFromEnv,
  tokenFromEnv,
  checkTokenFilePath,
} from "../settings.js";
import { SettingsError } from "../../base/node/setting-text.js";

export interface ConsulSettings {
  address: AgentAddress;
  tls: AgentTls;
  /** The token that is used if there is no token file, or if that file is empty. */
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
    // Open-source Consul has only one namespace and one admin partition, both named "default".
    if (![null, "default"].includes(textFromEnv(env, variable)))
      throw new SettingsError(
        variable,
        "IBRL does not support namespaces and admin partitions of Consul Enterprise: unset it",
      );
  }
  const datacenter = textFromEnv(env, "CONSUL_DATACENTER");
  if (datacenter !== null && !/^[\w-]+$/.test(datacenter))
    throw new SettingsError("CONSUL_DATACENTER", "not a datacenter name: letters, digits, - and _ only");
  const tokenFile = pathFromEnv(env, "CONSUL_HTTP_TOKEN_FILE");
  return {
    address: addressFromEnv(env, "CONSUL_HTTP_ADDR", "127.0.0.1:8500", booleanFromEnv(env, "CONSUL_HTTP_SSL") ?? false),
    tls: tlsFromEnv(env, "CONSUL", booleanFromEnv(env, "CONSUL_HTTP_SSL_VERIFY") ?? true),
    token: tokenFromEnv(env, "CONSUL_HTTP_TOKEN"),
    tokenFile: tokenFile && checkTokenFilePath("CONSUL_HTTP_TOKEN_FILE", tokenFile),
    basicAuth: basicAuthFromEnv(env, "CONSUL_HTTP_AUTH"),
    datacenter,
  };
}
