/** Recognizes a target whose tag normally belongs to a single host, as that of a database's primary does. */
import { parseSelector } from "../../../policy/file/service-selector.js";
import type { Target } from "./target.js";

const PRIMARY_TAGS: ReadonlySet<string> = new Set(["primary", "master", "active", "leader"]);

export function hasPrimaryTag(selector: string): boolean {
  return PRIMARY_TAGS.has(parseSelector(selector).tag?.toLowerCase() ?? "");
}

/** Returns the names of the hosts with a healthy instance. Several instances on one host count once. */
export function hostsOf({ places }: Pick<Target, "places">): string[] {
  return [...new Set(places.map(({ node, host = node }) => host))];
}
