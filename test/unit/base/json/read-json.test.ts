import * as fc from "fast-check";
import { JsonError, readJson } from "../../../../src/base/json/read-json.js";

const utf16 = (text: string, mark = "\ufeff") => Buffer.from(mark + text, "utf16le");
const fault = (text: string | Uint8Array): string => {
  try {
    return `read: ${JSON.stringify(readJson(text))}`;
  } catch (error) {
    return error instanceof JsonError ? error.message : `another error: ${String(error)}`;
  }
};

describe("readJson", () => {
  test("reads any value in UTF-8, with a byte order mark, in UTF-16 and with CRLF", async () => {
    await fc.assert(
      fc.property(fc.json(), fc.constantFrom(0, 1, "\t"), (text, indent) => {
        const spelled = JSON.stringify(JSON.parse(text), undefined, indent);
        const value: unknown = JSON.parse(text);
        const forms = [
          Buffer.from(spelled),
          Buffer.from(`\ufeff${spelled}\n`),
          Buffer.from(spelled.replaceAll("\n", "\r\n")),
          utf16(spelled),
          utf16(spelled).swap16(),
        ];
        for (const form of forms) expect(readJson(form)).toEqual(value);
      }),
    );
  });

  test("accepts the same texts as JSON.parse, except for duplicate names", async () => {
    const token = fc.constantFrom(
      ...'{}[]:,"\\ \n01-.eE/u'.split(""),
      "true",
      "null",
      '"a"',
      '"b":',
      "\\u00e9",
      "\u007f",
      "é",
    );
    let taken = 0;
    let refused = 0;
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.array(token, { maxLength: 9 }).map((all) => all.join("")),
          fc.json(),
          fc.string(),
        ),
        (text) => {
          let expected: unknown;
          try {
            expected = JSON.parse(text);
          } catch {
            refused += 1;
            expect(() => readJson(text)).toThrow(JsonError);
            return;
          }
          taken += 1;
          const found = fault(text);
          if (!found.includes("is there twice")) expect(found).toBe(`read: ${JSON.stringify(expected)}`);
        },
      ),
      { numRuns: 2_000 },
    );
    expect(Math.min(taken, refused)).toBeGreaterThan(100);
  });

  test.each([
    ['{\n "a": 1, // one\n "b": 2\n}', "line 2: JSON has no comments. Delete this one"],
    ['{"a": 1,\r\n}', "line 2: there is a comma before the closing bracket. Delete it"],
    ['{"a": 1,\r "b": 0,5}', "line 2: there is a comma in a number. Write a point, such as 0.5"],
    ["{“a”: 1}", 'line 1: write straight double quotes: "'],
    ['{"a”: 1,\n "b": 2}', 'line 1: write straight double quotes: "'],
    ["{'a': 1}", 'line 1: write straight double quotes: "'],
    ["---\nname: near\n", "line 1: this is YAML. Write it as JSON"],
    ['name = "near"\n', "line 1: this is HCL. Write it as JSON"],
    ["# Sidecar\nbeacon_price = 0.02\n", "line 1: this is HCL. Write it as JSON"],
    ["IBRL_BEACON_PRICE=0.02\n", "line 1: this is an environment file. Write it as JSON"],
    ["# Sidecar\nexport CONSUL_HTTP_ADDR=:8500\n", "line 1: this is an environment file. Write it as JSON"],
    ['{"a": 1\n "b": 2}', "line 2: a comma is missing before this"],
    ["{\n a: 1}", 'line 2: write the name in quotes: "name"'],
    ['{"a": 5ms}', "line 1: write a number in plain digits, such as 0.5, without a unit"],
    ['{"a": "C:\\dir"}', "line 1: write two backslashes (\\\\) for one"],
    ['{"a": "b\n"}', 'line 1: a text must end in its line, with ". Write \\n for a line break, and \\t for a tab'],
    ['{"a": True}', "line 1: write true, false, null, a number, or a text in quotes"],
    ['{\u00a0"a": 1}', "line 1: there is an invisible character. Delete it"],
    ['{"a": [1, 2', "line 1: the text ends too early. Is a part of it missing?"],
    ['{"a": 1}\n}', "line 2: this is not JSON. Is a bracket missing, or one too many?"],
    [" \n", "is empty"],
    ['{"a": {"b": 1},\n "\\u0061": 2}', 'line 2: "a" is there twice. Join the two, or delete one'],
    ["[".repeat(1_000_000), "line 1: there are more than 100 brackets inside each other"],
    [utf16('{"a":1}', ""), "is UTF-16 without a byte order mark. Save it as UTF-8"],
    [utf16("[]", "").swap16(), "is UTF-16 without a byte order mark. Save it as UTF-8"],
    [Buffer.from([0x7b, 0xff, 0x7d]), "is not a text in UTF-8 or UTF-16. Save it as UTF-8"],
  ])("rejects %j with the line and the likely cause", (text, message) => {
    expect(fault(text)).toBe(message);
  });

  test("lets the caller resolve duplicate names, and treats __proto__ as an ordinary name", () => {
    const twice = (name: string, earlier: unknown, later: unknown, where: string) => [name, earlier, later, where];
    expect(readJson('{"A": 1,\n "a": 2}', { onDuplicateKey: twice, lowerCase: true })).toEqual({
      a: ["a", 1, 2, "line 2"],
    });
    expect(Object.keys(readJson('{"__proto__": {"a": 1}}') as object)).toEqual(["__proto__"]);
  });
});

describe("readJson with very many values", () => {
  test.each(["{}", "[]", "0", '""'])("refuses a list of %s before it reaches the end", (value) => {
    expect(() => readJson(`[${`${value},`.repeat(400_000)}`)).toThrow("too many values for its size");
  });

  test("accepts the counts of a large export without white space", () => {
    const rows = Array<object>(60_000).fill({ agreed: 0, differs: 0, unconfirmed: 0, open: 0 });
    expect(readJson(JSON.stringify(rows))).toHaveLength(rows.length);
  });
});

test("readJson: says that the text ends too early, also within a word or a number", () => {
  const text = '{"a": [true, false, null], "b": -1.5e-3, "c": "d"}';
  for (let length = 1; length < text.length; length += 1)
    expect(() => readJson(text.slice(0, length))).toThrow("the text ends too early");
});
