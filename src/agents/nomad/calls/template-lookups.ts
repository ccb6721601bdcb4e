/**
 * Finds the services that a template of consul-template looks up, without rendering it. It follows the pipelines of Go's
 * text/template, and writes `*` for each part of a value that only the running task knows.
 */

export interface Lookup {
  provider: "consul" | "nomad";
  /** A pattern, which is only `*` if the template does not tell. */
  name: string;
  /** A pattern, or empty if the lookup is for all instances. */
  tag: string;
  /** True if the template lists the registry's services, and so makes this lookup for each of them. */
  isForAll: boolean;
}

export interface TemplateText {
  text: string;
  left?: string | undefined;
  right?: string | undefined;
}

/** The texts that an expression can have, or the elements of a list. */
type Value = readonly string[];
/** Returns the value of a variable in the task's environment, or undefined if the job does not set it. */
type Environment = (name: string) => string | undefined;

export const ANY = "*";
const UNKNOWN: Value = [ANY];
/** Beyond these limits a value counts as unknown, because each action could double it. */
const MAX_TEXTS = 64;
const MAX_TEXT_LENGTH = 1_024;

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|`[^`]*`?|:?=|[(),|]|[^\s"`:=(),|]+/g;
const PRINTF_VERB = /%[-+#. \d]*[a-z]/gi;
const LOOKUPS = new Map<string, Lookup["provider"]>([
  ["service", "consul"],
  ["connect", "consul"],
  ["nomadService", "nomad"],
]);
const LISTS = { consul: "services", nomad: "nomadServices" };
const KEYWORDS = new Set(["if", "else", "range", "with", "define", "block", "template", "end"]);

/** The functions whose result follows from their arguments. Each gets one text for each argument. */
const FUNCTIONS = new Map<string, (args: string[], env: Environment) => Value>(
  Object.entries({
    env: ([name = ""], env) => [env(name) ?? ANY],
    mustEnv: ([name = ""], env) => [env(name) ?? ANY],
    envOrDefault: ([name = ""], env) => [env(name) ?? ANY],
    print: (args) => [args.join("")],
    printf: ([format = "", ...args]) => [formatted(format, args)],
    or: (args) => args,
    split: ([separator = "", text = ""]) => text.split(separator),
    sprig_list: (args) => args,
    toLower: ([text = ""]) => [text.toLowerCase()],
    toUpper: ([text = ""]) => [text.toUpperCase()],
    trimSpace: ([text = ""]) => [text.trim()],
  } satisfies Record<string, (args: string[], env: Environment) => Value>),
);

/** Only `%s` and `%v` leave a text as it is. After a verb such as `%[1]s`, it is unclear which argument goes where. */
function formatted(format: string, args: string[]): string {
  if (format.replace(PRINTF_VERB, "").includes("%")) return ANY;
  return format.replace(PRINTF_VERB, (verb) => {
    const text = args.shift() ?? ANY;
    return verb === "%s" || verb === "%v" ? text : ANY;
  });
}

export function lookupsIn({ text, left = "{{", right = "}}" }: TemplateText, env: Environment): Lookup[] {
  if (!/service|connect/i.test(text)) return [];
  const reader = new ActionReader(env);
  for (const rest of text.split(left).slice(1)) {
    const [action = ""] = rest.split(right, 1);
    if (!/^-?\s*\/\*/.test(action)) reader.read(action.replace(/^-\s|\s-$/g, "").match(TOKEN) ?? []);
  }
  const lookups = (["consul", "nomad"] as const).flatMap((provider) =>
    [...reader.queries[provider]].map((query) => {
      const { name, tag } = parseQuery(query);
      return { provider, name, tag, isForAll: name === ANY && reader.called.has(LISTS[provider]) };
    }),
  );
  // In V8, a part of a string keeps the whole template in memory, and a copy does not.
  return structuredClone(lookups);
}

/** A query has the form `TAG.NAME?PARAMETERS@DATACENTER~NEAR|FILTER`, in which only the name is required. */
function parseQuery(query: string) {
  const tagged = query.replace(/[?@~|].*/s, "").replace(/\*+/g, ANY);
  const dot = tagged.lastIndexOf(".");
  return { name: tagged.slice(dot + 1), tag: dot < 0 ? "" : tagged.slice(0, dot) };
}

/** A pipeline while it is being read: its last command so far, and the result of the commands before that. */
interface Pipeline {
  call?: string;
  args: Value[];
  piped?: Value;
}

/** Reads a template's actions in order. It takes every branch, so a variable has all values that it has been given. */
class ActionReader {
  readonly queries = { consul: new Set<string>(), nomad: new Set<string>() };
  readonly called = new Set<string>();
  readonly #variables = new Map<string, Value>();
  /** The value of `.` in each open block. */
  readonly #dots: Value[] = [];

  constructor(private readonly env: Environment) {}

  read(tokens: readonly string[]): void {
    const keyword = KEYWORDS.has(tokens[0] ?? "") ? tokens[0] : undefined;
    const rest = tokens.filter((token) => !KEYWORDS.has(token));
    const assignment = rest.findIndex((token) => token === ":=" || token === "=");
    const value = this.#evaluate(rest.slice(assignment + 1));
    // In `range $index, $name := …`, only the last variable gets the list's elements.
    const variable = rest[assignment - 1];
    if (variable !== undefined)
      this.#variables.set(variable, bounded([...(this.#variables.get(variable) ?? []), ...value]));
    if (keyword === "end" || keyword === "else") this.#dots.pop();
    if (keyword === "range" || keyword === "with") this.#dots.push(value);
    else if (keyword === "if") this.#dots.push(this.#valueOf("."));
    else if (keyword === "else" || keyword === "define" || keyword === "block") this.#dots.push(UNKNOWN);
  }

  /** It keeps a stack of its own, because a template can nest parentheses without limit. */
  #evaluate(tokens: readonly string[]): Value {
    const outer: Pipeline[] = [];
    let current: Pipeline = { args: [] };
    for (const token of tokens) {
      if (token === "(") {
        outer.push(current);
        current = { args: [] };
      } else if (token === ")") {
        const value = this.#result(current);
        current = outer.pop() ?? { args: [] };
        current.args.push(value);
      } else if (token === "|") current = { args: [], piped: this.#result(current) };
      else if (!/^[a-z]/i.test(token)) current.args.push(this.#valueOf(token));
      else {
        this.called.add(token);
        if (current.call === undefined) current.call = token;
        else current.args.push(UNKNOWN);
      }
    }
    return this.#result(current);
  }

  #valueOf(token: string): Value {
    if (/^["`]/.test(token)) return bounded([token.slice(1, -1)]);
    return (token === "." ? this.#dots.at(-1) : this.#variables.get(token)) ?? UNKNOWN;
  }

  #result({ call, args: given, piped }: Pipeline): Value {
    const args = piped === undefined ? given : [...given, piped];
    if (call === undefined) return args.length === 1 ? (args[0] ?? UNKNOWN) : UNKNOWN;
    const provider = LOOKUPS.get(call);
    // `nomadService` can take a count and a hash key before its query, and `service` a filter after it.
    if (provider !== undefined)
      for (const query of args.at(provider === "nomad" ? -1 : 0) ?? []) this.queries[provider].add(query);
    const apply = FUNCTIONS.get(call);
    if (apply === undefined || args.length > MAX_TEXTS) return UNKNOWN;
    if (args.reduce((count, { length }) => count * length, 1) > MAX_TEXTS) return UNKNOWN;
    const combinations = args.reduce<string[][]>(
      (all, texts) => all.flatMap((before) => texts.map((text) => [...before, text])),
      [[]],
    );
    return bounded(combinations.flatMap((texts) => apply(texts, this.env)));
  }
}

function bounded(texts: Value): Value {
  const distinct = [...new Set(texts)];
  return distinct.length > MAX_TEXTS || distinct.some(({ length }) => length > MAX_TEXT_LENGTH) ? UNKNOWN : distinct;
}
