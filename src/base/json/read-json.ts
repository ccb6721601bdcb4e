/**
 * Parses JSON that people, editors and other programs wrote: files and the bodies of HTTP requests. The parser accepts
 * a byte order mark, UTF-16 and any line ending. It rejects duplicate property names and deep nesting. Its errors name
 * the line and the likely cause. JSON that this program stored itself is read by json-fields.ts.
 */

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
  let at = 0;
  let values = 0;

  /** Consumes and returns the next token if it matches `kind`. */
  function takeToken(kind: RegExp): string | undefined {
    WHITESPACE_PATTERN.lastIndex = at;
    WHITESPACE_PATTERN.test(text);
    at = kind.lastIndex = WHITESPACE_PATTERN.lastIndex;
    const token = kind.exec(text)?.[0];
    at += token?.length ?? 0;
    return token;
  }
  function expectToken(kind: RegExp): void {
    if (takeToken(kind) === undefined) throw createSyntaxError(text, at);
  }
  /** Reads the rest of a string whose opening quote was already consumed. */
  function string(): string {
    let end = at - 1;
    do end = text.indexOf('"', end + 1);
    while (isEscaped(text, end));
    try {
      const value = JSON.parse(text.slice(at - 1, end === -1 ? undefined : end + 1)) as string;
      at = end + 1;
      return value;
    } catch {
      for (const { 1: wrong, index } of text.slice(at).matchAll(STRING_ERROR_PATTERN))
        if (wrong !== undefined) throw createSyntaxError(text, at + index);
      throw createSyntaxError(text, text.length);
    }
  }
  function object(depth: number): object {
    const fields = new Map<string, unknown>();
    do {
      expectToken(QUOTE);
      const start = at;
      const name = lowerCase ? string().toLowerCase() : string();
      expectToken(COLON);
      const value = read(depth);
      fields.set(
        name,
        fields.has(name) ? twice(name, fields.get(name), value, describeLinePosition(text, start)) : value,
      );
    } while (takeToken(COMMA) !== undefined);
    expectToken(OBJECT_END);
    return Object.fromEntries(fields); // Object.fromEntries treats __proto__ as an ordinary name.
  }
  function list(depth: number): unknown[] {
    const items: unknown[] = [];
    do items.push(read(depth));
    while (takeToken(COMMA) !== undefined);
    expectToken(LIST_END);
    return items;
  }
  function read(depth: number): unknown {
    if (depth > MAX_DEPTH)
      throw new JsonError(
        describeLinePosition(text, at),
        `there are more than ${MAX_DEPTH} brackets inside each other`,
      );
    values += 1;
    if (values > MAX_DENSE_VALUES + at / MIN_CHARS_PER_VALUE)
      throw new JsonError(
        "",
        `has too many values for its size (more than ${MAX_DENSE_VALUES}). Is it the right file?`,
      );
    if (takeToken(QUOTE) !== undefined) return string();
    const literal = takeToken(LITERAL_PATTERN);
    if (literal !== undefined) return JSON.parse(literal);
    if (takeToken(OBJECT) !== undefined) return takeToken(OBJECT_END) === undefined ? object(depth + 1) : {};
    expectToken(LIST);
    return takeToken(LIST_END) === undefined ? list(depth + 1) : [];
  }

  const value = read(0);
  expectToken(END);
  return value;
}

const WHITESPACE_PATTERN = /[ \t\r\n]*/y;
const [QUOTE, COLON, COMMA, END] = [/"/y, /:/y, /,/y, /$/y];
const [OBJECT, OBJECT_END, LIST, LIST_END] = [/\{/y, /\}/y, /\[/y, /\]/y];
const LITERAL_PATTERN = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y;
/** This pattern skips valid escapes and captures a character that is not allowed in a JSON string. */
const STRING_ERROR_PATTERN = /\\(?:["\\/bfnrt]|u[\da-fA-F]{4})|([^ !#-[\]-\uffff])/g;

function isEscaped(text: string, at: number): boolean {
  let from = at;
  while (text[from - 1] === "\\") from -= 1;
  return (at - from) % 2 === 1;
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

/** Decodes UTF-8, or UTF-16 as Windows writes it, and drops the byte order mark. Throws JsonError. */
export function decodeText(bytes: Uint8Array): string {
  // JSON begins with an ASCII character, so in UTF-16 one of the first two bytes is zero.
  const [a, b] = bytes;
  const isLittle = (a === 0xff && b === 0xfe) || (a !== 0 && b === 0);
  const isBig = (a === 0xfe && b === 0xff) || (a === 0 && b !== 0);
  try {
    return new TextDecoder(isLittle ? "utf-16le" : isBig ? "utf-16be" : "utf-8", { fatal: true }).decode(bytes);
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
