/** Tests the check that the packages built in testbed/ have open-source licences. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

const { licenceProblem } = (await import(join(projectRoot(), "scripts/licences.mjs"))) as {
  licenceProblem: (folder: string, top: string) => string | undefined;
};

const MPL = "Mozilla Public License, version 2.0\n\n1. Definitions";
const BUSL =
  "Business Source License 1.1\n\nLicensor: Example, Inc.\nChange Date: Four years from the date the Licensed Work is published.\nChange License: MPL 2.0 (Mozilla Public License, version 2.0)\n";
const MIT =
  "MIT License\n\nPermission is hereby granted, free of charge, to any person\nobtaining a copy of this software";
let top: string;

beforeEach(() => {
  top = tempDir("ibrl-licences-");
  mkdirSync(join(top, "api", "watch"), { recursive: true });
});

const given = (files: Record<string, string>): void => {
  for (const [name, text] of Object.entries(files)) writeFileSync(join(top, name), text);
};

test("licenceProblem: uses the licence file that is nearest to the package", () => {
  given({ LICENSE: BUSL, "api/LICENSE": MPL });
  expect(licenceProblem(join(top, "api/watch"), top)).toBeUndefined();
  expect(licenceProblem(top, top)).toBe(`${join(top, "LICENSE")}: no open-source licence that is known here`);
});

test.each<[string, Record<string, string>, RegExp | undefined]>([
  ["accepts the MIT licence", { "LICENSE.md": MIT }, undefined],
  ["rejects a licence that becomes open-source only later", { LICENSE: BUSL }, /LICENSE: no open-source licence/],
  [
    "rejects an open-source licence with a clause against selling",
    { LICENSE: `"Commons Clause" License Condition v1.0\n${MIT}` },
    /LICENSE: no open-source licence/,
  ],
  [
    "rejects two licences of which one is not open-source",
    { LICENSE: MIT, "LICENSE-server": BUSL },
    /LICENSE-server: no open-source licence/,
  ],
  ["rejects a file that grants no rights", { COPYING: "All rights reserved." }, /COPYING: no open-source licence/],
  ["rejects a package without a licence file", { "license.go": MIT }, /: no licence$/],
])("licenceProblem: %s", (_, files, problem) => {
  given(files);
  const found = licenceProblem(join(top, "api"), top);
  if (problem === undefined) expect(found).toBeUndefined();
  else expect(found).toMatch(problem);
});
