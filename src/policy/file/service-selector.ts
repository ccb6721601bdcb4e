/**
 * A selector names the instances that a policy means, as in `postgres`, `postgres[tag=primary]` or `redis[nomad=shop]`.
 * Signed decisions and the call FindServices contain selectors, so their form cannot change. A DNS name has its
 * subnets, as in `db.example.com[subnets=a=10.0.1.0/24]`, and FindServices does not accept it.
 */

export interface ServiceFields {
  service: string;
  tag?: string | undefined;
  /** The service is in Consul's catalog, unless this is "nomad". */
  provider?: "consul" | "nomad" | undefined;
  namespace?: string | undefined;
  /** Entries ZONE=CIDR. With them, `service` is a DNS name. */
  subnets?: readonly string[] | undefined;
}

const TAG = String.raw`[\w.:=/-]{1,128}`;
const NAMESPACE = "[A-Za-z0-9-]{1,128}";
export const SERVICE_TAG_RULE = new RegExp(`^${TAG}$`);
export const NOMAD_NAMESPACE_RULE = new RegExp(`^${NAMESPACE}$`);
export const SELECTOR_RULE = new RegExp(
  String.raw`^([A-Za-z0-9][\w.-]{0,127})(?:\[tag=(${TAG})\])?(?:\[nomad=(${NAMESPACE})\])?$`,
);
/** A name with a domain, because the resolver uses no search domains. The last label tells it from an address. */
export const HOST_RULE = /^(?=[a-z\d].{0,127}$)(?:[\w-]{1,63}\.)+[a-z][a-z\d-]{0,62}$/i;
const HOST_SELECTOR = /^([\w.-]+)\[subnets=(.+)\]$/;

export function formatSelector({ service, tag, provider, namespace = "default", subnets }: ServiceFields): string {
  if (subnets !== undefined) return `${service}[subnets=${subnets.toSorted().join()}]`;
  return `${service}${tag === undefined ? "" : `[tag=${tag}]`}${provider === "nomad" ? `[nomad=${namespace}]` : ""}`;
}

/** Only a service in Nomad's registry has a `namespace`. */
export function parseSelector(selector: string): Omit<ServiceFields, "provider"> {
  const [, host, subnets] = HOST_SELECTOR.exec(selector) ?? [];
  if (host !== undefined) return { service: host, subnets: subnets?.split(",") };
  const [, service = selector, tag, namespace] = SELECTOR_RULE.exec(selector) ?? [];
  return { service, tag, namespace };
}

export function isDnsName(selector: string): boolean {
  return HOST_SELECTOR.test(selector);
}

/** Returns the target as a user gives it to --near, such as `primary.postgres`. Several selectors can share a name. */
export function selectorName(selector: string): string {
  const { service, tag } = parseSelector(selector);
  return tag === undefined ? service : `${tag}.${service}`;
}
