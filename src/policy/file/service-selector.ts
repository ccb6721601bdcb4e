/**
 * A selector names the instances that a policy means, as in `postgres`, `postgres[tag=primary]` or `redis[nomad=shop]`.
 * Signed decisions and the call FindServices contain selectors, so their form cannot change.
 */

export interface ServiceFields {
  service: string;
  tag?: string | undefined;
  /** The service is in Consul's catalog, unless this is "nomad". */
  provider?: "consul" | "nomad" | undefined;
  namespace?: string | undefined;
}

const TAG = String.raw`[\w.:=/-]{1,128}`;
const NAMESPACE = "[A-Za-z0-9-]{1,128}";
export const SERVICE_TAG_RULE = new RegExp(`^${TAG}$`);
export const NOMAD_NAMESPACE_RULE = new RegExp(`^${NAMESPACE}$`);
export const SELECTOR_RULE = new RegExp(
  String.raw`^([A-Za-z0-9][\w.-]{0,127})(?:\[tag=(${TAG})\])?(?:\[nomad=(${NAMESPACE})\])?$`,
);

export function formatSelector({ service, tag, provider, namespace = "default" }: ServiceFields): string {
  return `${service}${tag === undefined ? "" : `[tag=${tag}]`}${provider === "nomad" ? `[nomad=${namespace}]` : ""}`;
}

/** Only a service in Nomad's registry has a `namespace`. */
export function parseSelector(selector: string): Omit<ServiceFields, "provider"> {
  const [, service = selector, tag, namespace] = SELECTOR_RULE.exec(selector) ?? [];
  return { service, tag, namespace };
}
