/**
 * Which nodes a listing has, and in which order. `--node NAME|ID`: these, or the names that are similar. `--filter
 * EXPRESSION`: a field, a comparison and a value, such as `latency<=20` or `capability=vm`. An unknown value never passes
 * a comparison of numbers, otherwise an isolated node would look best. `FIELD=unknown` finds these nodes. `--sort`: best
 * first, unknown last, ties by name.
 */
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { TRUST_STATES } from "../../beacon/trust/registry.js";
import { parseDuration } from "../../runtime/setting-values.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import { type Figures, figuresOf } from "../terminal/figures.js";
import { printable } from "../terminal/printable.js";

const MIN_PREFIX = 4;
const SUGGESTIONS = 10;

/** By name, or by node ID or key ID, whole or from its first four characters on. */
function matchesName(view: NodeView, wanted: string): boolean {
  if (view.name === wanted) return true;
  const prefix = wanted.toLowerCase();
  return (
    prefix.length >= MIN_PREFIX &&
    [view.id, figuresOf(view).beaconId ?? ""].some((id) => id.toLowerCase().startsWith(prefix))
  );
}

/**
 * All nodes if none is named. Throws CommandError, with names that exist, for a name that no node has, or an ID that
 * several nodes begin with.
 */
export function selectNodes(nodes: readonly NodeView[], wanted: readonly string[]): NodeView[] {
  if (wanted.length === 0) return [...nodes];
  const found = wanted.map((name) => {
    // A name wins over another node's ID that begins with the same characters.
    const exact = nodes.filter((view) => view.name === name);
    return { name, views: exact.length > 0 ? exact : nodes.filter((view) => matchesName(view, name)) };
  });
  const faults = found.flatMap(({ name, views }) => {
    if (views.length === 0) return [`There is no node ${JSON.stringify(name)}. ${known(nodes, name)}`];
    if (views.length > 1)
      return [`${JSON.stringify(name)} matches ${names(views)}. Write more of the ID, or the name.`];
    return [];
  });
  if (faults.length > 0) throw new CommandError("unknown-node", faults.join("\n"));
  const chosen = new Set(found.flatMap(({ views }) => views));
  return nodes.filter((view) => chosen.has(view));
}

function known(nodes: readonly NodeView[], wanted: string): string {
  if (nodes.length === 0) return "The cluster has no nodes.";
  const nearest = nodes
    .map((view) => ({ view, shared: sharedPrefix(view.name, wanted) }))
    .sort((a, b) => b.shared - a.shared || (a.view.name < b.view.name ? -1 : 1))
    .map(({ view }) => view);
  const more = nodes.length - SUGGESTIONS;
  return `Known: ${names(nearest.slice(0, SUGGESTIONS))}${more > 0 ? ` and ${more} more` : ""}.`;
}

function names(views: readonly NodeView[]): string {
  return views.map((view) => printable(view.name)).join(", ");
}

function sharedPrefix(a: string, b: string): number {
  let length = 0;
  while (length < Math.min(a.length, b.length) && a[length] === b[length]) length += 1;
  return length;
}

export type NodeFilter = ((view: NodeView) => boolean) & {
  /** If no node has the value: which values there are. */
  hints?: (nodes: readonly NodeView[]) => string[];
};

interface NumberField {
  of: (figures: Figures) => number | undefined;
  /** Description of valid values. `parse` returns NaN for others. */
  expects: string;
  parse: (text: string) => number;
}
interface TextField {
  values?: readonly string[];
  expects: string;
  /** In lower case, but names of nodes. Undefined if unknown. */
  of: (view: NodeView) => readonly string[] | undefined;
  /** If it is more than one of these. */
  holds?: (view: NodeView, value: string) => boolean | undefined;
}

const plain = (text: string): number => (/^(\d+(\.\d*)?|\.\d+)$/.test(text) ? Number(text) : Number.NaN);
const time = {
  expects: "milliseconds, such as 20, 500us or 1.5s",
  parse: (text: string) => parseDuration(text, "ms"),
};

/** What nodes are filtered and sorted by. */
const NUMBERS = {
  latency: { of: ({ latencyMs }) => latencyMs, ...time },
  jitter: { of: ({ jitterMs }) => jitterMs, ...time },
  // The % is required, because 0.5 could also mean half.
  loss: {
    of: ({ lossRatio }) => lossRatio,
    expects: "percent, such as 0.5%",
    parse: (text) => (text.endsWith("%") ? plain(text.slice(0, -1).trim()) / 100 : Number.NaN),
  },
  queue: { of: ({ queueDepth }) => queueDepth, expects: "a count, such as 10", parse: plain },
  price: {
    of: ({ pricePerGb }) => pricePerGb,
    expects: "US dollars per GB, such as 0.02",
    parse: (text) => plain(text.replace(/^\$/, "")),
  },
  reputation: { of: ({ reputation }) => reputation, expects: "a score from 0 to 1, such as 0.8", parse: plain },
  bandwidth: { of: ({ bandwidth }) => bandwidth.freeMbit, expects: "free Mbit/s, such as 200", parse: plain },
  workloads: { of: ({ workloads }) => workloads?.length, expects: "a count, such as 2", parse: plain },
  age: {
    of: ({ ageMs }) => ageMs,
    expects: "a duration, such as 30s or 5m (a number alone is seconds)",
    parse: (text) => parseDuration(text, "s"),
  },
} satisfies Record<string, NumberField>;

const yesNo = { values: ["true", "false"], expects: "true or false" };
const TEXTS: Record<string, TextField> = {
  node: { expects: "a node's name or ID", of: ({ name }) => [name], holds: matchesName },
  datacenter: { expects: "a datacenter's name", of: ({ datacenter }) => [datacenter.toLowerCase()] },
  capability: { expects: "a capability's name, such as vm", of: (view) => figuresOf(view).capabilities },
  trust: { values: TRUST_STATES, expects: `one of ${TRUST_STATES.join(", ")}`, of: ({ trust }) => [trust] },
  verified: { ...yesNo, of: ({ trust }) => [String(isTrusted(trust))] },
  alive: {
    values: [...yesNo.values, "unknown"],
    expects: "true, false or unknown",
    of: ({ alive = "unknown" }) => [String(alive)],
    holds: ({ alive }, value) =>
      value === "unknown" ? alive === undefined : alive === undefined ? undefined : String(alive) === value,
  },
};

const FIELDS = [...Object.keys(NUMBERS), ...Object.keys(TEXTS)].join(", ");
/** For help. */
export const FILTER_HELP = `Fields of --filter: ${FIELDS}.`;

const COMPARE: Record<string, (a: number, b: number) => boolean> = {
  "<=": (a, b) => a <= b,
  ">=": (a, b) => a >= b,
  "!=": (a, b) => a !== b,
  "<": (a, b) => a < b,
  ">": (a, b) => a > b,
  "=": (a, b) => a === b,
};

/** All must be true. Throws UsageError that names every wrong one. */
export function parseFilters(expressions: readonly string[]): NodeFilter {
  const parsed = expressions.map(parseFilter);
  const wrong = parsed.filter((filter) => typeof filter === "string");
  if (wrong.length > 0) throw new UsageError(wrong.join("\n"));
  const filters = parsed.filter((filter) => typeof filter !== "string");
  return Object.assign((view: NodeView) => filters.every((passes) => passes(view)), {
    hints: (nodes: readonly NodeView[]) => filters.flatMap(({ hints }) => hints?.(nodes) ?? []),
  });
}

/** In a hint. */
const MOST_VALUES = 20;

/** The filter, or what is wrong with the expression. */
function parseFilter(expression: string): NodeFilter | string {
  const wrong = (reason: string): string => `--filter ${JSON.stringify(expression)}: ${reason}`;
  const [, name, sign = "", value = ""] =
    /^\s*([A-Za-z_-]+)\s*(<=|>=|!=|<|>|==?)\s*(?!=)(.+?)\s*$/.exec(expression) ?? [];
  if (name === undefined)
    return wrong("write FIELD, a comparison (< <= > >= = !=) and a value, such as latency<=20 or capability=vm");
  const operator = sign === "==" ? "=" : sign;
  const isEquality = operator === "=" || operator === "!=";
  const noOrder = (what: string): string => wrong(`${what} has no order. Write ${name}=${value} or ${name}!=${value}`);

  if (Object.hasOwn(NUMBERS, name)) {
    const { of, expects, parse }: NumberField = NUMBERS[name as keyof typeof NUMBERS];
    const valueOf = (view: NodeView): number | undefined => of(figuresOf(view));
    if (value === "unknown")
      return isEquality ? (view) => (valueOf(view) === undefined) === (operator === "=") : noOrder("unknown");
    const limit = parse(value);
    if (Number.isNaN(limit)) return wrong(`the value must be ${expects}, or unknown`);
    return (view) => {
      const actual = valueOf(view);
      return actual !== undefined && COMPARE[operator]?.(actual, limit) === true;
    };
  }

  const field = Object.hasOwn(TEXTS, name) ? TEXTS[name] : undefined;
  if (field === undefined) return wrong(`unknown field ${name}. Fields: ${FIELDS}`);
  if (!isEquality) return noOrder(name);
  const wanted = name === "node" ? value : value.toLowerCase();
  if (field.values?.includes(wanted) === false) return wrong(`the value must be ${field.expects}`);
  const holds = field.holds ?? ((view) => field.of(view)?.includes(wanted));
  const hints = (nodes: readonly NodeView[]): string[] => {
    if (operator === "!=" || nodes.some((view) => holds(view, wanted) === true)) return [];
    const all = [...new Set(nodes.flatMap((view) => field.of(view) ?? []))].sort();
    const names = all.slice(0, MOST_VALUES).map(printable).join(", ");
    return [wrong(`no node has this value. There are: ${names || "none"}`)];
  };
  return Object.assign((view: NodeView) => holds(view, wanted) === (operator === "="), { hints });
}

export const SORT_KEYS = ["name", "latency", "price", "reputation", "queue", "jitter", "loss", "bandwidth"] as const;
export type SortKey = (typeof SORT_KEYS)[number];

const HIGHER_IS_BETTER: ReadonlySet<SortKey> = new Set(["reputation", "bandwidth"]);

/** A name with a number at its end, as most have. */
const NUMBERED = /^(.*?)(\d{1,15})$/;

/** node-2 before node-10, on every machine. */
function nameOrder(): (a: string, b: string) => number {
  let collator: Intl.Collator | undefined; // slow to make, and names that differ only in that number need none
  return (a, b) => {
    const [[, start, number] = [], [, otherStart, otherNumber] = []] = [NUMBERED.exec(a) ?? [], NUMBERED.exec(b) ?? []];
    if (start !== undefined && start === otherStart) return Number(number) - Number(otherNumber);
    return (collator ??= new Intl.Collator("en", { numeric: true })).compare(a, b);
  };
}

/** Returns a new array. The same nodes always have the same order. */
export function sortNodes(nodes: readonly NodeView[], by: SortKey): NodeView[] {
  const compareNames = nameOrder();
  const byName = (a: NodeView, b: NodeView) =>
    compareNames(a.name, b.name) || codeUnits(a.name, b.name) || codeUnits(a.id, b.id);
  const sign = HIGHER_IS_BETTER.has(by) ? -1 : 1;
  return nodes
    .map((view) => ({ view, rank: by === "name" ? undefined : NUMBERS[by].of(figuresOf(view)) }))
    .sort((a, b) => knownFirst(a.rank, b.rank) || sign * ((a.rank ?? 0) - (b.rank ?? 0)) || byName(a.view, b.view))
    .map(({ view }) => view);
}

function knownFirst(a: unknown, b: unknown): number {
  return Number(a === undefined) - Number(b === undefined);
}

function codeUnits(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}
