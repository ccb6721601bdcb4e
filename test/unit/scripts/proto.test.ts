/** Tests that the build notices if protobufjs changes the code that scripts/proto.mjs rewrites. */
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

const { madeWhenUsed } = await import(join(projectRoot(), "scripts/proto.mjs"));
const ROOT = "\n// Exported root namespace\n";
const MESSAGE = "    ibrl.Beacon = (function() {\n        return Beacon;\n    })();\n";

describe("madeWhenUsed", () => {
  test("defers the definition of a message", () => {
    expect(madeWhenUsed(ROOT + MESSAGE)).toMatch(/const \$later = .*\$later\(ibrl, "Beacon", function/s);
  });

  test.each([
    ["a message class", ROOT, /has no match for .*function/],
    ["the root namespace", MESSAGE, /has no match for .*root namespace/],
  ])("throws if it does not find %s", (_, generated, error) => {
    expect(() => madeWhenUsed(generated)).toThrow(error);
  });
});
