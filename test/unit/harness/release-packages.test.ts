import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { canShare } from "../../harness/release-packages.js";
import { tempDir } from "../../harness/temp-dir.js";

const VERSIONS = { wire: "1.0.0", varint: "2.0.0", "protobufjs-cli": "3.0.0", linter: "4.0.0" };

function project(files: Record<string, object>): string {
  const directory = tempDir("ibrl-release-");
  mkdirSync(join(directory, "src"));
  writeFileSync(join(directory, "src/main.ts"), 'import { encode } from "wire/minimal.js";');
  for (const [name, content] of Object.entries(files)) writeFileSync(join(directory, name), JSON.stringify(content));
  return directory;
}

/** The source imports `wire`, which depends on `varint`. */
function locking(changes: Record<string, string | null>): string {
  const packages: Record<string, object> = {
    "": { devDependencies: { wire: "*", "protobufjs-cli": "*", linter: "*" } },
  };
  for (const [name, version] of Object.entries({ ...VERSIONS, ...changes }))
    if (version !== null)
      packages[`node_modules/${name}`] = { version, dependencies: name === "wire" ? { varint: "*" } : {} };
  return project({ "package-lock.json": { packages } });
}

test.each([
  [{}, true],
  [{ linter: "5.0.0", "linter/node_modules/varint": "9.0.0" }, true],
  [{ linter: null }, false],
  [{ wire: "1.0.1" }, false],
  [{ varint: "2.1.0" }, false],
  [{ "wire/node_modules/varint": "3.0.0" }, false],
  [{ "protobufjs-cli": "3.1.0" }, false],
])("canShare: after the change %j, it is %s", (changes, isShared) => {
  expect(canShare(locking({}), locking(changes))).toBe(isShared);
});
