/** Reads `policy put --near` and `--subnets`. For anything else that people paste, it gives the command to use. */
import { isIP } from "node:net";
import { formatSelector, HOST_RULE, SELECTOR_RULE, type ServiceFields } from "../../../policy/file/service-selector.js";
import { subnetsProblem } from "../../../policy/file/subnets.js";
import { UsageError } from "../../command/failure.js";
import { PASSWORD_PARAMETER } from "../../command/flags/secrets.js";

const SERVICE_SUFFIX = /\.service\.consul\.?$/i;
const CONSUL_NAME = /\.(service|query|node|connect|virtual|ingress|addr)\.(?:[\w-]+\.)*consul\.?$/i;
/** A path such as mysql/master/shop, but not HOST.DOMAIN/DATABASE or HOST:PORT/DATABASE. */
const KEY_PATH = /^\/?[\w-]+\/./;
const ANY_SUBNETS = "ZONE=CIDR,ZONE=CIDR";
/** A zone and the blanks before its CIDR, as in a line of `aws … --output text`. A CIDR is not taken for a zone. */
const ZONE_BEFORE_CIDR = /(?<![^\s,])([\w.:-]+)[ \t]+(?=[\da-f.:]+\/\d)/gi;

type NearFlags = Pick<ServiceFields, "provider" | "namespace" | "subnets">;

/** Only --subnets makes the target a host. `policy` is the policy's name, for the advice. Throws UsageError. */
export function parseNear(near: string, flags: NearFlags, policy = "NAME"): ServiceFields {
  const { provider, namespace } = flags;
  if (namespace !== undefined && provider !== "nomad") throw new UsageError("--namespace needs --provider nomad.");
  const subnets = flags.subnets && parseSubnetsFlag(flags.subnets);
  const host = hostIn(near);
  const refusal = (what: string) => new UsageError(`--near: ${what}. ${adviceFor(host, policy, subnets)}`);
  // This text can contain a password, so the error does not repeat it.
  if (/:\/\/|@|=.*[\s;]/.test(near) || PASSWORD_PARAMETER.test(near))
    throw refusal("a URL or a connection string is not a target");
  const quoted = JSON.stringify(near);
  if (isIP(host) !== 0) throw refusal(`${quoted} is an IP address, so IBRL could not follow a failover`);
  if (subnets !== undefined) {
    const service = near.replace(/\.?(:\d{1,5})?$/, "").toLowerCase();
    if (!HOST_RULE.test(service)) throw refusal(`${quoted} is not a full DNS name of at most 128 characters`);
    return { service, subnets };
  }
  if (CONSUL_NAME.exec(host)?.[1]?.toLowerCase() === "query")
    throw refusal(`${quoted} is a prepared query, and IBRL needs the service that it selects`);
  const fields = serviceIn(near);
  if (fields === undefined && KEY_PATH.test(near))
    throw new UsageError(
      `--near: ${quoted} looks like a key in Consul KV, and IBRL cannot find the primary from a key. ` +
        "Register a service whose check passes only on the primary, and pass that service to --near. " +
        "See docs/how-to/run-near-a-database.md#a-database-that-does-not-publish-its-role.",
    );
  if (fields === undefined) throw refusal(`${quoted} is not SERVICE or TAG.SERVICE, such as primary.postgres`);
  return { ...fields, provider, namespace };
}

export function commandForHost(policy: string, host: string, subnets?: readonly string[]): string {
  return `hypercore policy put ${policy} --near ${host} --subnets ${subnets?.join(",") ?? ANY_SUBNETS}`;
}

function parseSubnetsFlag(values: readonly string[]): string[] {
  const text = values
    .join(",")
    .replaceAll(/\s*=\s*/g, "=")
    .replaceAll(ZONE_BEFORE_CIDR, "$1=");
  const entries = [...new Set(text.split(/[\s,]+/).filter(Boolean))];
  const problem = subnetsProblem(entries);
  if (problem !== undefined) throw new UsageError(`--subnets: ${problem}.`);
  return entries;
}

/** Reads [TAG.]SERVICE as Consul's DNS does, where only the tag can contain dots. */
function serviceIn(text: string): ServiceFields | undefined {
  const name = text.replace(SERVICE_SUFFIX, "");
  const [, tag, service = ""] = /^(?:(.+)\.)?([\w-]+)$/.exec(name) ?? [];
  return !CONSUL_NAME.test(name) && SELECTOR_RULE.test(formatSelector({ service, tag })) ? { service, tag } : undefined;
}

/** Returns the host of HOST:PORT or of a URL, or else "". The class URL fails on JDBC and on unescaped passwords. */
function hostIn(text: string): string {
  if (isIP(text) !== 0) return text;
  const rest = text.replace(PASSWORD_PARAMETER, "").replace(/^.*(@|:\/\/)/s, "");
  const [, inBrackets, plain] = /^(?:\[([\da-f:.]+)\]|([\w.-]+?)\.?)(?::\d+)?(?:[/?;,]|$)/i.exec(rest) ?? [];
  return inBrackets ?? plain ?? "";
}

function adviceFor(host: string, policy: string, subnets: readonly string[] | undefined): string {
  const forService = (name: string) => `For a Consul service, run:\n  hypercore policy put ${policy} --near ${name}`;
  const forHost = (name: string) => `For a DNS name, run:\n  ${commandForHost(policy, name, subnets)}`;
  const isService = isIP(host) === 0 && serviceIn(host) !== undefined;
  if (CONSUL_NAME.test(host)) return forService(isService ? host.replace(SERVICE_SUFFIX, "") : "TAG.SERVICE");
  const dnsAdvice = forHost(HOST_RULE.test(host) ? host : "HOST.DOMAIN");
  if (isService && host.split(".").length > 2) return dnsAdvice;
  return `${forService(isService ? host : "TAG.SERVICE")}\n${dnsAdvice}`;
}
