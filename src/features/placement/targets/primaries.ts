/** Says whether a target belongs on a single host, as a database's primary does. */
import type { Policy } from "../../../policy/file/policy.js";
import { ONE_HOST_TAG, SEVERAL_HOSTS_TAG } from "../../../policy/file/policy-fields.js";
import { parseSelector } from "../../../policy/file/service-selector.js";

const PRIMARY_TAGS: ReadonlySet<string> = new Set(["primary", "master", "active", "leader"]);

export function isPrimaryTag(tag: string): boolean {
  return PRIMARY_TAGS.has(tag.toLowerCase());
}

/** `policy` is one that names the selector. If it makes no choice, the service's tag decides. */
export function meansOneHost(selector: string, policy?: Pick<Policy, "tags" | "links">): boolean {
  const { tags = [], links = [] } = policy ?? {};
  // A service that is only a destination of `traffic` is not what the policy runs near.
  const isNear = links.some(({ target }) => "service" in target && target.service === selector);
  if (isNear && tags.includes(ONE_HOST_TAG)) return true;
  return !tags.includes(SEVERAL_HOSTS_TAG) && isPrimaryTag(parseSelector(selector).tag ?? "");
}

/** Returns the names of the hosts. Several instances on one host count once, and so do all zones of a DNS name. */
export function hostsOf(places: readonly { node: string; host?: string | undefined }[]): string[] {
  return [...new Set(places.map(({ node, host = node }) => host))];
}
