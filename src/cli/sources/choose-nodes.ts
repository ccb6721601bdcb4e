/**
 * Selects, filters and sorts the nodes of a listing (--node, --filter and --sort). A filter is a field, an operator and
 * a value, such as `latency<=20` or `capability=vm`. An unknown value fails every numeric comparison, because an
 * isolated node would otherwise look best. `FIELD=unknown` finds such nodes. Sorting puts the best value first and
 * unknown values last, and breaks ties by name.
 */
import { STARTING } from "../faults/status-line.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { TRUST_STATES } from "../../beacon/trust/trust-state.js";
import { parseDuration } from "../../runtime/settings/setting-values.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import { type NodeDisplayValues, nodeDisplayValues } from "../terminal/figures.js";
import { printable } from "../terminal/printable.js";
import { compareStrings } from "../../base/fields.js";
import { compareNames } from "../../base/text/natural-order.js";

const MIN_ID_PREFIX_LENGTH = 4;
const MAX_SUGGESTIONS = 10;

/** Compares node names without regard to case, as Consul's catalog does. */
export function isSameNodeName(a: string, b: string): boolean {
  return a.toLowerCase() === b.toLowerCase();
}

/** Returns the name among `names` that the user means by `given`. The exact spelling takes precedence. */
export function findNodeName(names: readonly string[], given: string): string | undefined {
  return names.includes(given) ? given : names.find((name) => isSameNodeName(name, given));
}

/** Matches a node's name, or a prefix of its node ID or key ID of at least four characters. */
export function matchesName(view: NodeView, wanted: string): boolean {
  if (isSameNodeName(view.name, wanted)) return true;
  const prefix = wanted.toLowerCase();
  return (
    prefix.length >= MIN_ID_PREFIX_LENGTH &&
    [view.id, nodeDisplayValues(view).beaconId ?? ""].some((id) => id.toLowerCase().startsWith(prefix))
  );
}

/**
 * Returns the named nodes, or all nodes if `wanted` is empty. Throws CommandError for an unknown name (with
 * suggestions) or an ambiguous ID prefix.
 */
export function selectNodes(nodes: readonly NodeView[], wanted: readonly string[]): NodeView[] {
  if (wanted.length === 0) return [...nodes];
  const names = nodes.map(({ name }) => name);
  const found = wanted.map((name) => {
    // A name takes precedence over another node's ID with the same prefix.
    const spelled = findNodeName(names, name);
    const named = nodes.filter((view) => view.name === spelled);
    return { name, views: named.length > 0 ? named : nodes.filter((view) => matchesName(view, name)) };
  });
  const faults = found.flatMap(({ name, views }) => {
    if (views.length === 0) return [`There is no node ${JSON.stringify(name)}. ${suggestionText(nodes, name)}`];
    if (views.length > 1)
      return [`${JSON.stringify(name)} matches ${joinNames(views)}. Write more of the ID, or the name.`];
    return [];
  });
  if (faults.length > 0) throw new CommandError("unknown-node", faults.join("\n"));
  const chosen = new Set(found.flatMap(({ views }) => views));
  return nodes.filter((view) => chosen.has(view));
}

function suggestionText(nodes: readonly NodeView[], wanted: string): string {
  if (nodes.length === 0) return STARTING.text;
  const nearest = nodes
    .map((view) => ({ view, shared: commonPrefixLength(view.name, wanted) }))
    .sort((a, b) => b.shared - a.shared || (a.view.name < b.view.name ? -1 : 1))
    .map(({ view }) => view);
  const more = nodes.length - MAX_SUGGESTIONS;
  return `Known: ${joinNames(nearest.slice(0, MAX_SUGGESTIONS))}${more > 0 ? ` and ${more} more` : ""}.`;
}

function joinNames(views: readonly NodeView[]): string {
  return views.map((view) => printable(view.name)).join(", ");
}

function commonPrefixLength(a: string, b: string): number {
  let length = 0;
  while (length < Math.min(a.length, b.length) && a[length] === b[length]) length += 1;
  return length;
}

export type NodeFilter = ((view: NodeView) => boolean) & {
  /**
   * Returns a hint for each filter that asks for a value which no node has. The hint lists the values that do occur.
   */
  hints?: (nodes: readonly NodeView[]) => string[];
};

interface NumberField {
  read: (figures: NodeDisplayValues) => number | undefined;
  /** Describes the valid values for error messages. `parse` returns NaN for an invalid one. */
  expects: string;
  parse: (text: string) => number;
}
interface TextField {
  values?: readonly string[];
  expects: string;
  /** Returns a node's values, in lower case except for node names, or undefined if they are unknown. */
  read: (view: NodeView) => readonly string[] | undefined;
  /** Overrides the default test, which is whether the node's values include `value`. Undefined means unknown. */
  matches?: (view: NodeView, value: string) => boolean | undefined;
}

const parseDecimal = (text: string): number => (/^(\d+(\.\d*)?|\.\d+)$/.test(text) ? Number(text) : Number.NaN);
/** The % sign is required, because a bare 0.5 could mean 0.5% or 50%. Rounding makes 99.9% equal 0.999. */
const parsePercent = (text: string): number =>
  text.endsWith("%") ? Math.round(parseDecimal(text.slice(0, -1).trim()) * 1e7) / 1e9 : Number.NaN;
const millisecondsField = {
  expects: "milliseconds, such as 20, 500us or 1.5s",
  parse: (text: string) => parseDuration(text, "ms"),
};

/** Nodes can be filtered and sorted by these numeric fields. */
const NUMBER_FIELDS = {
  latency: { read: ({ latencyMs }) => latencyMs, ...millisecondsField },
  "zone-latency": { read: ({ zoneLatencyMs }) => zoneLatencyMs, ...millisecondsField },
  jitter: { read: ({ jitterMs }) => jitterMs, ...millisecondsField },
  loss: { read: ({ lossRatio }) => lossRatio, expects: "percent, such as 0.5%", parse: parsePercent },
  queue: { read: ({ queueDepth }) => queueDepth, expects: "a count, such as 10", parse: parseDecimal },
  price: {
    read: ({ setPricePerGb }) => setPricePerGb,
    expects: "US dollars per GB, such as 0.02",
    parse: (text) => parseDecimal(text.replace(/^\$/, "")),
  },
  reputation: {
    read: ({ reputation }) => reputation,
    expects: "a score from 0 to 1, such as 0.8",
    parse: (text) => (parseDecimal(text) <= 1 ? Number(text) : Number.NaN),
  },
  bandwidth: { read: ({ bandwidth }) => bandwidth.freeMbit, expects: "free Mbit/s, such as 200", parse: parseDecimal },
  workloads: { read: ({ workloads }) => workloads?.length, expects: "a count, such as 2", parse: parseDecimal },
  age: {
    read: ({ ageMs }) => ageMs,
    expects: "a duration, such as 30s or 5m (a number alone is seconds)",
    parse: (text) => parseDuration(text, "s"),
  },
  uptime: { read: ({ uptime }) => uptime?.ratio, expects: "percent, such as 99.9%", parse: parsePercent },
} satisfies Record<string, NumberField>;

const booleanField = { values: ["true", "false"], expects: "true or false" };
const TEXT_FIELDS: Record<string, TextField> = {
  node: { expects: "a node's name or ID", read: ({ name }) => [name], matches: matchesName },
  datacenter: { expects: "a datacenter's name", read: ({ datacenter }) => [datacenter.toLowerCase()] },
  zone: {
    expects: "a zone's name",
    read: (view) => {
      const { zone } = nodeDisplayValues(view);
      return zone === undefined ? [] : [zone.toLowerCase()];
    },
  },
  capability: { expects: "a capability's name, such as vm", read: (view) => nodeDisplayValues(view).capabilities },
  trust: { values: TRUST_STATES, expects: `one of ${TRUST_STATES.join(", ")}`, read: ({ trust }) => [trust] },
  verified: { ...booleanField, read: ({ trust }) => [String(isTrusted(trust))] },
  alive: {
    values: [...booleanField.values, "unknown"],
    expects: "true, false or unknown",
    read: ({ alive = "unknown" }) => [String(alive)],
    matches: ({ alive }, value) =>
      value === "unknown" ? alive === undefined : alive === undefined ? undefined : String(alive) === value,
  },
};

const FIELD_NAMES = [...Object.keys(NUMBER_FIELDS), ...Object.keys(TEXT_FIELDS)].join(", ");
export const FILTER_HELP = `Fields of --filter: ${FIELD_NAMES}.`;

const COMPARISON_OPERATORS: Record<string, (a: number, b: number) => boolean> = {
  "<=": (a, b) => a <= b,
  ">=": (a, b) => a >= b,
  "!=": (a, b) => a !== b,
  "<": (a, b) => a < b,
  ">": (a, b) => a > b,
  "=": (a, b) => a === b,
};

/** Returns a filter that requires all expressions to match. Throws a UsageError that lists every invalid one. */
export function parseFilters(expressions: readonly string[]): NodeFilter {
  const parsed = expressions.map(parseFilter);
  const wrong = parsed.filter((filter) => typeof filter === "string");
  if (wrong.length > 0) throw new UsageError(wrong.join("\n"));
  const filters = parsed.filter((filter) => typeof filter !== "string");
  return Object.assign((view: NodeView) => filters.every((passes) => passes(view)), {
    hints: (nodes: readonly NodeView[]) => filters.flatMap(({ hints }) => hints?.(nodes) ?? []),
  });
}

const MAX_VALUES_IN_HINT = 20;

/** Returns the filter, or an error message if the expression is invalid. */
function parseFilter(expression: string): NodeFilter | string {
  const wrong = (reason: string): string => `--filter ${JSON.stringify(expression)}: ${reason}`;
  const [, name, sign = "", value = ""] =
    /^\s*([A-Za-z_-]+)\s*(<=|>=|!=|<|>|==?)\s*(?!=)(.+?)\s*$/.exec(expression) ?? [];
  if (name === undefined)
    return wrong("write FIELD, a comparison (< <= > >= = !=) and a value, such as latency<=20 or capability=vm");
  const operator = sign === "==" ? "=" : sign;
  const isEquality = operator === "=" || operator === "!=";
  const noOrder = (what: string): string =>
    wrong(`${what} cannot be compared with < or >. Write ${name}=${value} or ${name}!=${value}`);

  if (Object.hasOwn(NUMBER_FIELDS, name)) {
    const { read, expects, parse }: NumberField = NUMBER_FIELDS[name as keyof typeof NUMBER_FIELDS];
    const valueOf = (view: NodeView): number | undefined => read(nodeDisplayValues(view));
    if (value === "unknown")
      return isEquality ? (view) => (valueOf(view) === undefined) === (operator === "=") : noOrder("unknown");
    const limit = parse(value);
    if (Number.isNaN(limit)) return wrong(`the value must be ${expects}, or unknown`);
    return (view) => {
      const actual = valueOf(view);
      return actual !== undefined && COMPARISON_OPERATORS[operator]?.(actual, limit) === true;
    };
  }

  const field = Object.hasOwn(TEXT_FIELDS, name) ? TEXT_FIELDS[name] : undefined;
  if (field === undefined) return wrong(`unknown field ${name}. Fields: ${FIELD_NAMES}`);
  if (!isEquality) return noOrder(name);
  const wanted = name === "node" ? value : value.toLowerCase();
  if (field.values?.includes(wanted) === false) return wrong(`the value must be ${field.expects}`);
  const holds = field.matches ?? ((view) => field.read(view)?.includes(wanted));
  const hints = (nodes: readonly NodeView[]): string[] => {
    if (operator === "!=" || nodes.some((view) => holds(view, wanted) === true)) return [];
    const all = [...new Set(nodes.flatMap((view) => field.read(view) ?? []))].sort();
    const names = all.slice(0, MAX_VALUES_IN_HINT).map(printable).join(", ");
    return [wrong(`no node has this value. There are: ${names || "none"}`)];
  };
  return Object.assign((view: NodeView) => holds(view, wanted) === (operator === "="), { hints });
}

export const SORT_KEYS = [
  "name",
  "latency",
  "price",
  "reputation",
  "queue",
  "jitter",
  "loss",
  "bandwidth",
  "uptime",
  "zone-latency",
] as const;
export type SortKey = (typeof SORT_KEYS)[number];

const HIGHER_IS_BETTER: ReadonlySet<SortKey> = new Set(["reputation", "bandwidth", "uptime"]);

/** Returns a sorted copy. The order is total, so it does not depend on the order of the input. */
export function sortNodes(nodes: readonly NodeView[], by: SortKey): NodeView[] {
  const byName = (a: NodeView, b: NodeView) =>
    compareNames(a.name, b.name) || compareStrings(a.name, b.name) || compareStrings(a.id, b.id);
  const sign = HIGHER_IS_BETTER.has(by) ? -1 : 1;
  return nodes
    .map((view) => ({ view, rank: sortValue(view, by) }))
    .sort(
      (a, b) => compareUnknownLast(a.rank, b.rank) || sign * ((a.rank ?? 0) - (b.rank ?? 0)) || byName(a.view, b.view),
    )
    .map(({ view }) => view);
}

function sortValue(view: NodeView, by: SortKey): number | undefined {
  if (by === "name") return undefined;
  const values = nodeDisplayValues(view);
  const value = NUMBER_FIELDS[by].read(values);
  // A default price sorts after every price that was set, but before the nodes without any values.
  return by === "price" && values.pricePerGb !== undefined ? (value ?? Number.MAX_VALUE) : value;
}

function compareUnknownLast(a: unknown, b: unknown): number {
  return Number(a === undefined) - Number(b === undefined);
}
