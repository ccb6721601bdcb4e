/** Says what to change if the configuration of a client's Nomad or Consul agent keeps the sidecar from running. */
import { listText } from "../../../base/text/figure-text.js";
import { LACKS_EXEC } from "../../../features/placement/install/scope.js";
import { isLoopback } from "../../../runtime/loopback.js";
import type { Plan } from "./plan.js";

export function execAdvice({ clients }: Plan): string[] {
  if (!clients.leftOut.some(({ reason }) => reason === LACKS_EXEC)) return [];
  return [
    'On each of these clients, add exec to the "driver.allowlist" option, ' +
      'or remove it from "driver.denylist", and restart Nomad. ' +
      "The driver needs Linux, and Nomad must run as root. Otherwise use the Debian package: see docs/how-to/install.md.",
  ];
}

/** The agent that this command calls can differ from the clients' agents, so the plan only warns. */
export function loopbackRisks(plan: Plan): string[] {
  const url = loopbackUrl(plan);
  if (url === undefined || plan.survey.sidecarJob !== undefined) return [];
  const hosts = plan.survey.consulAgent[url.protocol === "https:" ? "httpsHosts" : "httpHosts"];
  if (hosts.length === 0 || hosts.some((host) => isLoopback(host) || host === "0.0.0.0" || host === "::")) return [];
  return [
    `The sidecars will connect to ${url.origin}, but your Consul agent listens only on ${listText(hosts)}. ` +
      `${hostAddressAdvice(url)}`,
  ];
}

/** Returns undefined unless a task's problem is its connection to Consul. */
export function consulAdvice(plan: Plan, problem: string): string | undefined {
  const address = plan.choices.settings["CONSUL_HTTP_ADDR"] ?? "";
  // The text comes from the task's log, so it has no code (see agents/http.ts).
  if (!problem.includes("cannot reach Consul") && (address === "" || !problem.includes(address))) return undefined;
  const url = loopbackUrl(plan);
  if (url === undefined || !problem.includes("ECONNREFUSED"))
    return "Correct --client-consul-addr or --client-consul-ca.";
  return `Check the port in --client-consul-addr. ${hostAddressAdvice(url)}`;
}

function loopbackUrl({ choices }: Plan): URL | undefined {
  const address = choices.settings["CONSUL_HTTP_ADDR"] ?? "";
  const url = URL.canParse(address) ? new URL(address) : undefined;
  return url && isLoopback(url.hostname) ? url : undefined;
}

/** The certificates of auto_encrypt and of `consul tls` name localhost, and by default not the host's address. */
function hostAddressAdvice({ protocol, port }: URL): string {
  const address = `${protocol}//\${attr.unique.network.ip-address}${port && `:${port}`}`;
  const serverName =
    protocol === "https:"
      ? " If the agents' certificates do not include that address, also add --set consul-tls-server-name=localhost."
      : "";
  return `If the clients' Consul agents do not listen on loopback, run the command with --client-consul-addr '${address}'.${serverName}`;
}
