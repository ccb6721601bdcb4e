/**
 * Parses and applies the selectors of `policy put --among`, such as `node.class=compute` or `meta.rack!=r1,r2`. They
 * limit a policy's ranks to some of Nomad's clients. A policy keeps them in tags, because an older leader refuses an unknown
 * field, but ignores an unknown tag.
 */

export const AMONG_TAG_PREFIX = "ibrl:among:";
const MAX_SELECTOR_LENGTH = 64 - AMONG_TAG_PREFIX.length;

const NODE_ATTRIBUTES = ["node.class", "node.datacenter", "node.pool", "node.unique.id", "node.unique.name"];
const POOL_ATTRIBUTE = "${node.pool}";
/** Nomad's built-in pool, which contains every client. */
export const ALL_POOLS = "all";

export interface NodeSelector {
  /** The attribute is written as in a job file, such as `${node.class}`. */
  attribute: string;
  isNegated: boolean;
  values: readonly string[];
}

/** Returns a client's value of an attribute such as `${node.class}`, or undefined if it has none. */
export type ClientValues = (attribute: string) => string | undefined;

/** Returns the selector, or a clause that says what is wrong with it. */
export function parseNodeSelector(text: string): NodeSelector | string {
  const [, name, operator, list = ""] =
    /^([\w./-]+) *(!=|==?) *(.*)$/.exec(text.trim().replace(/^\$\{(.+?)\}/, "$1")) ?? [];
  const values = [...new Set(list.split(",").map((value) => value.trim()))].sort();
  if (name === undefined || !values.every((value) => /^[^=\p{C}]\P{C}*$/u.test(value)))
    return "is not ATTRIBUTE=VALUE or ATTRIBUTE!=VALUE, such as node.class=compute";
  if (!NODE_ATTRIBUTES.includes(name) && !/^(attr|meta)\../.test(name))
    return `does not use a Nomad attribute. Use ${NODE_ATTRIBUTES.join(", ")}, attr.NAME or meta.NAME`;
  if (name.startsWith("meta.unique.ibrl.rank."))
    return "cannot select by rank, because the ranks would then depend on themselves";
  if (name.startsWith("meta.unique.ibrl.side."))
    return "cannot select by the near/far side, because that is derived from the ranks";
  const selector = { attribute: `\${${name}}`, isNegated: operator === "!=", values };
  if (formatNodeSelector(selector).length <= MAX_SELECTOR_LENGTH) return selector;
  return `has more than ${MAX_SELECTOR_LENGTH} characters. Give these clients a node class or a meta value, and name that`;
}

export function formatNodeSelector({ attribute, isNegated, values }: NodeSelector): string {
  return `${attribute.slice(2, -1)}${isNegated ? "!=" : "="}${values.join(",")}`;
}

/** Returns a text such as `node.class=compute and node.pool=all`, which is the same for any order of the selectors. */
export function formatAmong(selectors: readonly NodeSelector[]): string {
  return [...new Set(selectors.map(formatNodeSelector))].sort().join(" and ");
}

/** Returns the selectors in a policy's tags. A policy with an invalid one is refused when it is read. */
export function amongOf(policy: { tags?: readonly string[] | undefined } | undefined): NodeSelector[] {
  return (policy?.tags ?? []).map(parseAmongTag).filter((selector) => typeof selector === "object");
}

/** Works like parseNodeSelector, but returns undefined for any other tag. */
export function parseAmongTag(tag: string): NodeSelector | string | undefined {
  return tag.startsWith(AMONG_TAG_PREFIX) ? parseNodeSelector(tag.slice(AMONG_TAG_PREFIX.length)) : undefined;
}

/** Returns true if the client matches every selector. As in a constraint, a client without the attribute passes only `!=`. */
export function isAmong(selectors: readonly NodeSelector[], valueOf: ClientValues): boolean {
  return selectors.every(({ attribute, isNegated, values }) => {
    const own = valueOf(attribute);
    const isListed = values.some((value) => value === own || (value === ALL_POOLS && attribute === POOL_ATTRIBUTE));
    return isListed !== isNegated;
  });
}

/** Returns true if a selector chooses the pools. Otherwise each pool has its own best nodes. */
export function comparesAcrossPools(selectors: readonly NodeSelector[]): boolean {
  return selectors.some(({ attribute }) => attribute === POOL_ATTRIBUTE);
}
