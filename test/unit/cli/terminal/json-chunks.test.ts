import * as fc from "fast-check";
import { jsonChunks } from "../../../../src/cli/terminal/json-chunks.js";
import { safeJson } from "../../../../src/cli/terminal/printable.js";

describe("jsonChunks", () => {
  test("gives the text of safeJson for any document", async () => {
    const documents = fc.dictionary(fc.string(), fc.option(fc.jsonValue({ maxDepth: 3 }), { nil: undefined }));
    const property = fc.property(documents, (document) => {
      expect([...jsonChunks(document)].join("")).toBe(`${safeJson(document, 2)}\n`);
    });
    await fc.assert(property, { seed: 1 });
  });

  test("splits a long list", () => {
    const document = { rows: Array<object>(5).fill({ text: "\u202e\n".padEnd(40_000) }), total: 1 };
    const chunks = [...jsonChunks(document)];
    expect([chunks.length, chunks.join("")]).toEqual([3, `${safeJson(document, 2)}\n`]);
  });
});
