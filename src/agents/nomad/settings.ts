/** Parses the settings for Nomad from the environment variables that the `nomad` command uses. No file is read. */
import {
  addressFromEnv,
  type AgentAddress,
  type AgentTls,
  basicAuthFromEnv,
  booleanFromEnv,
  type Environment,
  textFromEnv,
  tlsFromEnv,
  tokenFromEnv,
} from "../settings.js";
import { SettingsError } from "../../base/node/setting-text.js";

export interface NomadSettings {
  address: AgentAddress;
  tls: AgentTls;
  token: string | null;
  /** The credentials have the form USER:PASSWORD. */
  basicAuth: string | null;
  region: string | null;
  namespace: string | null;
}

/** Throws SettingsError if a variable is invalid. */
export function nomadSettingsFrom(env: Environment): NomadSettings {
  // The `nomad` command refuses an address without a scheme, and ignores a path.
  if (!/^(https?|unix):\/\/|^$/i.test(textFromEnv(env, "NOMAD_ADDR") ?? ""))
    throw new SettingsError("NOMAD_ADDR", "write http://HOST:PORT, https://HOST:PORT or unix:///PATH");
  const address = addressFromEnv(env, "NOMAD_ADDR", "http://127.0.0.1:4646");
  if (address.pathPrefix !== "") throw new SettingsError("NOMAD_ADDR", "a path is not allowed here");
  return {
    address,
    tls: tlsFromEnv(env, "NOMAD", booleanFromEnv(env, "NOMAD_SKIP_VERIFY") !== true),
    token: tokenFromEnv(env, "NOMAD_TOKEN"),
    basicAuth: basicAuthFromEnv(env, "NOMAD_HTTP_AUTH"),
    region: textFromEnv(env, "NOMAD_REGION"),
    namespace: textFromEnv(env, "NOMAD_NAMESPACE"),
  };
}
