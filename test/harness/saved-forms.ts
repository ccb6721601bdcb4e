/**
 * Transforms a JSON file into the forms in which people and programs save it: equivalent encodings, and common
 * mistakes. A transform returns undefined if it does not apply, such as a decimal comma in a text without decimals.
 */
type Form = string | Buffer | undefined;

const lines = (text: string) => text.trimEnd().split("\n");
const restringify = (text: string, indent?: string | number) => JSON.stringify(JSON.parse(text), undefined, indent);
const ifChanged = (text: string, other: string): Form => (other === text ? undefined : other);
const utf16 = (text: string) => Buffer.from(text, "utf16le");
/** Replaces matches only outside of JSON strings. */
const replaceOutsideStrings = (text: string, what: RegExp, by: string) =>
  text.replace(/("(?:[^"\\]|\\.)*")|([^"]+)/g, (_, string?: string, other = "") => string ?? other.replace(what, by));

function reorderKeys(value: unknown, by: (names: string[]) => string[]): unknown {
  if (Array.isArray(value)) return value.map((item) => reorderKeys(item, by));
  if (typeof value !== "object" || value === null) return value;
  const object = value as Record<string, unknown>;
  return Object.fromEntries(by(Object.keys(object)).map((name) => [name, reorderKeys(object[name], by)]));
}

/** These transforms keep the file's meaning. Their input must be an indented JSON object with one field per line. */
export const EQUIVALENT_FORMS: Record<string, (text: string) => Form> = {
  "with a byte order mark": (text) => `\ufeff${text}`,
  "UTF-16 of Windows": (text) => utf16(`\ufeff${text}`),
  "UTF-16, the other byte first": (text) => utf16(`\ufeff${text}`).swap16(),
  "line ends of Windows": (text) => text.replaceAll("\n", "\r\n"),
  "line ends of Windows, and a mark": (text) => `\ufeff${text.replaceAll("\n", "\r\n")}`,
  "line ends of an old Mac": (text) => text.replaceAll("\n", "\r"),
  "half of the line ends changed": (text) => text.replace(/\n([^\n]*)\n/g, "\r\n$1\n"),
  "no line end at the end": (text) => text.trimEnd(),
  "blank lines around it": (text) => `\n\n${text}\n\n`,
  "spaces at line ends": (text) => text.replaceAll("\n", "  \n"),
  "indented by tabs": (text) => `${restringify(text, "\t")}\n`,
  "indented by four spaces": (text) => restringify(text, 4),
  "in one line": (text) => restringify(text),
  "spaces before colons": (text) => replaceOutsideStrings(text, /:/g, " : "),
  "fields sorted": (text) => JSON.stringify(reorderKeys(JSON.parse(text), (names) => names.sort())),
  "fields in the opposite order": (text) =>
    JSON.stringify(
      reorderKeys(JSON.parse(text), (names) => names.reverse()),
      null,
      2,
    ),
  "letters as \\u": (text) =>
    text.replace(/[a-z](?=[a-z_]*")/, (a) => `\\u${a.charCodeAt(0).toString(16).padStart(4, "0")}`),
  "slashes escaped, as PHP does": (text) => ifChanged(text, text.replaceAll("/", "\\/")),
  "whole numbers with .0": (text) => replaceOutsideStrings(text, /(?<![\d.])(\d+)(?![\d.])/g, "$1.0"),
  "whole numbers with an exponent": (text) => replaceOutsideStrings(text, /(?<![\d.])(\d+)(?![\d.])/g, "$1e0"),
};

/** Each entry pairs a transform that breaks the file with the error message that it must cause. */
export const MISTAKES: Record<string, [form: (text: string) => Form, said: RegExp]> = {
  "a comma at the end": [(text) => text.replace(/\n\}\s*$/, ",\n}"), /line \d+: there is a comma before/],
  "a comma at the end of an inner object": [
    (text) => ifChanged(text, text.replace(/(\n +[}\]])/, ",$1")),
    /line \d+: there is a comma before/,
  ],
  "a comment at the end of a line": [(text) => text.replace(/\n/, " // mine\n"), /line 1: JSON has no comments/],
  "a comment in a line of its own": [(text) => text.replace(/\n/, "\n/* mine */\n"), /line 2: JSON has no comments/],
  "a comment of a shell": [(text) => `# mine\n${text}`, /line 1: JSON has no comments/],
  "a comment after it": [(text) => `${text}// mine\n`, /line \d+: JSON has no comments/],
  "typographic quotes": [(text) => text.replace(/"([^"]*)"/g, "“$1”"), /line 2: write straight double quotes/],
  "one typographic quote": [(text) => text.replace(/"([^"]*)"/, '"$1”'), /line 2: write straight double quotes/],
  "German quotes": [(text) => text.replace(/"([^"]*)"/g, "„$1“"), /line 2: write straight double quotes/],
  "single quotes": [(text) => text.replaceAll('"', "'"), /line 2: write straight double quotes/],
  "names without quotes": [
    (text) => text.replace(/^( *)"([\w$-]+)":/gm, "$1$2:"),
    /line \d+: write the name in quotes/,
  ],
  "= for :": [(text) => text.replace('":', '" ='), /line 2: write : between name and value/],
  "a missing comma": [(text) => text.replace(",\n", "\n"), /line 3: a comma is missing/],
  "a semicolon for a comma": [(text) => text.replace(",\n", ";\n"), /line 2: /],
  "a decimal comma": [
    (text) => ifChanged(text, replaceOutsideStrings(text, /(\d)\.(\d)/, "$1,$2")),
    /line \d+: there is a comma in a number/,
  ],
  "a unit at a number": [
    (text) => replaceOutsideStrings(text, /(\d)(,?\n)/, "$1ms$2"),
    /line \d+: write a number in plain digits/,
  ],
  "cut off in the middle": [(text) => text.slice(0, text.length / 2), /line \d+: the text ends too early/],
  "without its last bracket": [(text) => text.replace(/\}\s*$/, ""), /line \d+: the text ends too early/],
  "a bracket too many": [(text) => `${text}}\n`, /line \d+: /],
  "pasted twice": [(text) => text + text, /line \d+: /],
  "a name twice": [(text) => text.replace(/\n(.*)\n/, "\n$1\n$1\n"), /line 3: "[\w$-]+" is there twice/],
  "as YAML": [
    (text) =>
      lines(text)
        .slice(1, -1)
        .map((line) => line.trim().replace(/^"([\w$-]+)"/, "$1"))
        .join("\n"),
    /line 1: this is YAML/,
  ],
  "as HCL": [
    (text) =>
      lines(text)
        .slice(1, -1)
        .map((line) => line.trim().replace(/^"([\w$-]+)":/, "$1 ="))
        .join("\n"),
    /line 1: this is HCL/,
  ],
  "as Python prints it": [(text) => `${text.replaceAll('"', "'")}`, /line 2: write straight double quotes/],
  "None of Python": [
    (text) => text.replace(/: [^\n]*?(,?\n)/, ": None$1"),
    /line 2: write true, false, null, a number/,
  ],
  "spaces of a web page": [
    (text) => text.replaceAll("\n  ", "\n\u00a0\u00a0"),
    /line \d+: there is an invisible character/,
  ],
  "an invisible character": [(text) => text.replace('"', '\u200b"'), /line \d+: there is an invisible character/],
  "the end mark of DOS": [(text) => `${text}\u001a`, /line \d+: there is an invisible character/],
  "in a fence of Markdown": [(text) => `\`\`\`json\n${text}\`\`\`\n`, /line 1: this is a mark of Markdown/],
  "as a web page": [(text) => `<!DOCTYPE html>\n<pre>${text}</pre>`, /line 1: this is not JSON/],
  "as a spreadsheet saves it": [
    (text) =>
      lines(text)
        .map((line) => `"${line.replaceAll('"', '""')}";;`)
        .join("\r\n"),
    /line 1: /,
  ],
  "with the marks of a merge": [(text) => text.replace(/\n/, "\n<<<<<<< HEAD\n"), /line 2: /],
  "wrapped by a mail program": [
    (text) => ifChanged(text, text.replace(/(\S{60})(\S)/g, "$1\n$2")),
    /line \d+: a text must end in its line/,
  ],
  "a path of Windows": [(text) => text.replace(/\n/, '\n  "path": "C:\\ibrl",\n'), /line 2: write two backslashes/],
  "in an encoding of old Windows": [
    (text) => Buffer.from(text.replace('": ', '": "\u00e9", "b": '), "latin1"),
    /Save it as UTF-8/,
  ],
  empty: [() => "", /is empty/],
};
