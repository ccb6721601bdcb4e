/** Decides which variables of the user's shell reach the local cluster. That shell may be set up for a real cluster. */
import { SETTINGS } from "../settings.js";
import { DevError } from "./dev-error.js";

/** With these, a sidecar would page real people, join a real federation, or change this machine's firewall. */
export const OUTWARD_VARIABLES = [
  "IBRL_NOTIFY_URL",
  "IBRL_NOTIFY_URL_FILE",
  "IBRL_BEACON_ENDPOINT",
  "IBRL_TRAFFIC_METER",
];

/**
 * Returns the user's settings for the sidecars, and the names of the outward ones that are not `allowed`. Node names,
 * addresses and certificates are left out, because the local cluster sets them itself. Throws `bad-option` if an allowed
 * variable is not set.
 */
export function sidecarSettings(
  env: NodeJS.ProcessEnv,
  allowed: readonly string[],
): { settings: Record<string, string>; withheld: string[] } {
  const unset = allowed.find((name) => !env[name]);
  if (unset !== undefined) throw new DevError("bad-option", `--pass-env names ${unset}, which is not set.`);
  const withheld = OUTWARD_VARIABLES.filter((name) => env[name] && !allowed.includes(name));
  const entries = SETTINGS.filter(
    ({ group, name }) => name === "capability" || !["Consul", "Nomad", "Serving", "Node"].includes(group),
  ).flatMap(({ env: name }) => (env[name] && !withheld.includes(name) ? [[name, env[name]] as const] : []));
  return { settings: Object.fromEntries(entries), withheld };
}

/** Names the variables with which the commands that `dev` suggests would reach another cluster, or send its secrets. */
export function connectionVariables(env: NodeJS.ProcessEnv): string[] {
  const ofAgents = SETTINGS.filter(({ group }) => ["Consul", "Nomad"].includes(group)).map((setting) => setting.env);
  return Object.keys(env).filter(
    (name) => ofAgents.includes(name) || /^IBRL_(CONFIG|STATE_DIR|GRPC_|API_TOKEN|TLS_)\w*$/.test(name),
  );
}
