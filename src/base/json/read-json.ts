/**
 * Parses JSON that people, editors and other programs wrote: files and the bodies of HTTP requests. The parser accepts
 * a byte order mark, UTF-16 and any line ending. It rejects duplicate property names and deep nesting. Its errors name
 * the line and the likely cause. JSON that this program stored itself is read by json-fields.ts.
 */
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";
import { visit } from "jsonc-parser";

/** No valid input is nested more than 20 levels deep. */
const MAX_DEPTH = 100;
/**
 * Time and memory grow with the number of values, which a limit in bytes hardly bounds. Only exports have more than
 * MAX_DENSE_VALUES, and their names and signatures take far more than MIN_CHARS_PER_VALUE.
 */
const MAX_DENSE_VALUES = 250_000;
const MIN_CHARS_PER_VALUE = 10;

export class JsonError extends SyntaxError {
  override readonly name = "JsonError";
  constructor(
    /** The position is a text such as `line 7`. It is empty if the error concerns the whole input. */
    readonly where: string,
    readonly fault: string,
  ) {
    super(where === "" ? fault : `${where}: ${fault}`);
  }
}

export interface ReadJsonOptions {
  /** Returns the value to use if an object has a property name twice. By default such an input is rejected. */
  onDuplicateKey?: (name: string, earlier: unknown, later: unknown, where: string) => unknown;
  /** If this is true, property names are converted to lower case: `Max_Latency` becomes `max_latency`. */
  lowerCase?: boolean;
}

/** Throws JsonError if the input is not valid JSON. */
export function readJson(
  input: Uint8Array | string,
  { onDuplicateKey: twice = rejectDuplicate, lowerCase = false }: ReadJsonOptions = {},
): unknown {
  const text = typeof input === "string" ? input : decodeText(input);
  const root: unknown[] = [];
  /** The lists and objects that have not ended yet. An object has the name and position of its latest property. */
  const open: (unknown[] | { fields: Map<string, unknown>; name: string; at: number })[] = [root];
  let values = 0;

  const add = (value: unknown, at: number): void => {
    values += 1;
    if (values > MAX_DENSE_VALUES + at / MIN_CHARS_PER_VALUE)
      throw new JsonError(
        "",
        `has too many values for its size (more than ${MAX_DENSE_VALUES}). Is it the right file?`,
      );
    const parent = open.at(-1) ?? root;
    if (Array.isArray(parent)) return void parent.push(value);
    const { fields, name } = parent;
    fields.set(
      name,
      fields.has(name) ? twice(name, fields.get(name), value, describeLinePosition(text, parent.at)) : value,
    );
  };
  const begin = (container: (typeof open)[number], at: number): void => {
    if (open.push(container) > MAX_DEPTH + 1)
      throw new JsonError(
        describeLinePosition(text, at),
        `there are more than ${MAX_DEPTH} brackets inside each other`,
      );
  };
  const end = (at: number): void => {
    const ended = open.pop() ?? root;
    // Object.fromEntries treats __proto__ as an ordinary name.
    add(Array.isArray(ended) ? ended : Object.fromEntries(ended.fields), at);
  };
  visit(
    text,
    {
      onArrayBegin: (at) => begin([], at),
      onObjectBegin: (at) => begin({ fields: new Map(), name: "", at }, at),
      onObjectProperty: (name, at) =>
        void Object.assign(open.at(-1) ?? {}, { name: lowerCase ? name.toLowerCase() : name, at }),
      onArrayEnd: end,
      onObjectEnd: end,
      onLiteralValue: add,
      onError: (_, at, length) => {
        throw createSyntaxError(text, at + errorOffsetIn(text.slice(at, at + length)));
      },
    },
    { disallowComments: true },
  );
  return root[0];
}

/** This pattern skips valid escapes and captures a character that is not allowed in a JSON string. */
const STRING_ERROR_PATTERN = /\\(?:["\\/bfnrt]|u[\da-fA-F]{4})|([^ !#-[\]-\uffff])/g;

/** The parser reports the start of a token, but the hints need the place at which a string or a number goes wrong. */
function errorOffsetIn(token: string): number {
  if (!token.startsWith('"')) return /^-?[\d.]*\d(?=\.$|e[+-]?$)/i.exec(token)?.[0].length ?? 0;
  for (const { 1: wrong, index } of token.slice(1).matchAll(STRING_ERROR_PATTERN))
    if (wrong !== undefined) return wrong === '"' ? 0 : index + 1;
  return token.length;
}

function rejectDuplicate(name: string, _: unknown, __: unknown, where: string): never {
  throw new JsonError(where, `${JSON.stringify(name)} is there twice. Join the two, or delete one`);
}

function describeLinePosition(text: string, at: number): string {
  return `line ${text.slice(0, at).split(/\r\n?|\n/).length}`;
}

/** Each rule matches the text before and after a syntax error and gives its likely cause. The first match wins. */
const SYNTAX_HINTS: readonly [before: RegExp, after: RegExp, fault: string][] = [
  [/^\s*$/, /^$/, "is empty"],
  [/(?:)/, /^```/, "this is a mark of Markdown. Delete this line"],
  [/^\s*$/, /^(?:#.*[\r\n]\s*)*(?:export )?[A-Z][A-Z\d_]*=/, "this is an environment file. Write it as JSON"],
  [/^\s*$/, /^(?:(?:#|\/\/).*[\r\n]\s*)*[\w$.-]+ *("[^"]*" *)*[={]/, "this is HCL. Write it as JSON"],
  [/(?:)/, /^(?:\/[/*]|#)/, "JSON has no comments. Delete this one"],
  [/^\s*$/, /^(?:---|- |[\w$.-]+:)/, "this is YAML. Write it as JSON"],
  [/\d,$/, /^\d/, "there is a comma in a number. Write a point, such as 0.5"],
  [/,\s*$/, /^[}\]]/, "there is a comma before the closing bracket. Delete it"],
  [/(?:)/, /^['`´‘’‚‛“”„‟«»‹›]/, 'write straight double quotes: "'],
  [/[“”„‟«»].*$/, /(?:)/, 'write straight double quotes: "'],
  [/(?:)/, /^\\/, "write two backslashes (\\\\) for one"],
  [/(?:)/, /^[\t\r\n]/, 'a text must end in its line, with ". Write \\n for a line break, and \\t for a tab'],
  [/(?:)/, /^$/, "the text ends too early. Is a part of it missing?"],
  // Inside brackets, a word or number that reaches the end of the text was cut off.
  [/[:[,]\s*[\d.-]*$/, /^[a-z.+-]{1,4}$/, "the text ends too early. Is a part of it missing?"],
  [/(?:)/, /^[\p{C}\p{Z}]/u, "there is an invisible character. Delete it"],
  [/[{,]\s*$/, /^[\w$-]+\s*[:=]/, 'write the name in quotes: "name"'],
  [/"\s*$/, /^=/, "write : between name and value"],
  [/\d$/, /^[\w.%]/, "write a number in plain digits, such as 0.5, without a unit"],
  [/(?:)/, /^[+.]\d/, "write a number in plain digits, such as 0.5, without a unit"],
  [/["\w}\]]\s*$/, /^["\w{[-]/, "a comma is missing before this"],
  [/[:[,]\s*$/, /^\w/, "write true, false, null, a number, or a text in quotes"],
  [/(?:)/, /(?:)/, "this is not JSON. Is a bracket missing, or one too many?"],
];

function createSyntaxError(text: string, at: number): JsonError {
  const before = text.slice(Math.max(0, at - 200), at);
  const after = text.slice(at, at + 200);
  const fault = SYNTAX_HINTS.find(([ends, begins]) => ends.test(before) && begins.test(after))?.[2] ?? "";
  return new JsonError(text.trim() === "" ? "" : describeLinePosition(text, at), fault);
}

/** Decodes UTF-8, or the encoding that a byte order mark names, and drops the mark. Throws JsonError. */
export function decodeText(bytes: Uint8Array): string {
  const encoding = getBOMEncoding(bytes);
  // A text begins with ASCII, which has a zero byte in UTF-16.
  if (encoding === null && bytes.subarray(0, 2).includes(0))
    throw new JsonError("", "is UTF-16 without a byte order mark. Save it as UTF-8");
  try {
    return new TextDecoder(encoding ?? "utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw new JsonError("", "is not a text in UTF-8 or UTF-16. Save it as UTF-8");
  }
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Reads JSON that a program wrote. Returns undefined if it is not a valid object. */
export function parseObject(json: string | Uint8Array): Record<string, unknown> | undefined {
  try {
    const value: unknown = JSON.parse(typeof json === "string" ? json : new TextDecoder().decode(json));
    return isObject(value) ? value : undefined;
  } catch {
    return undefined;
  }
}
