import * as fc from "fast-check";
import { JsonListReader } from "../../../src/agents/json-list.js";
import { ShapeError } from "../../../src/agents/json.js";
import { anyValue } from "../../../src/base/json/json-fields.js";

function readInChunks(text: string, chunkBytes: number): unknown[] {
  const reader = new JsonListReader(anyValue, () => {}, Infinity);
  const bytes = Buffer.from(text);
  for (let at = 0; at < bytes.length; at += chunkBytes) reader.push(bytes.subarray(at, at + chunkBytes));
  return reader.end();
}

describe("JsonListReader", () => {
  test("agrees with JSON.parse(), wherever the chunks end", async () => {
    const entry = fc.jsonValue({ stringUnit: fc.constantFrom('"', "\\", ",", "[", "]", "{", "}", "é", "😀") });
    const property = fc.property(fc.array(entry), fc.integer({ min: 1, max: 40 }), fc.nat(2), (list, size, indent) => {
      const text = ` ${JSON.stringify(list, null, indent)}\n`;
      expect(readInChunks(text, size)).toEqual(JSON.parse(text));
    });
    await fc.assert(property, { seed: 1, numRuns: 300 });
  });

  test.each(["", "null", "{}", "<html>", "[1,2", '["a]', "[1}", "[{]]", "[1 2]", "[1][2]"])("refuses %j", (text) => {
    expect(() => readInChunks(text, 3)).toThrow(ShapeError);
  });
});
