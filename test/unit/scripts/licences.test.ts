/** The guard of testbed/'s licences: the nearest file counts, and what is no open-source licence is named. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { projectRoot } from "../../../src/dev/project-root.js";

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
  top = mkdtempSync(join(tmpdir(), "ibrl-licences-"));
  mkdirSync(join(top, "api", "watch"), { recursive: true });
});
afterEach(() => rmSync(top, { recursive: true }));

const given = (files: Record<string, string>): void => {
  for (const [name, text] of Object.entries(files)) writeFileSync(join(top, name), text);
};

test("a package has the licence that is nearest to it", () => {
  given({ LICENSE: BUSL, "api/LICENSE": MPL });
  expect(licenceProblem(join(top, "api/watch"), top)).toBeUndefined();
  expect(licenceProblem(top, top)).toBe(`${join(top, "LICENSE")}: no open-source licence that is known here`);
});

test.each<[string, Record<string, string>, RegExp | undefined]>([
  ["MIT", { "LICENSE.md": MIT }, undefined],
  ["one that becomes open-source some day", { LICENSE: BUSL }, /LICENSE: no open-source licence/],
  [
    "an open-source one with a clause against selling",
    { LICENSE: `"Commons Clause" License Condition v1.0\n${MIT}` },
    /LICENSE: no open-source licence/,
  ],
  ["two, of which one is not", { LICENSE: MIT, "LICENSE-server": BUSL }, /LICENSE-server: no open-source licence/],
  ["words that say nothing", { COPYING: "All rights reserved." }, /COPYING: no open-source licence/],
  ["none", { "license.go": MIT }, /: no licence$/],
])("%s", (_, files, problem) => {
  given(files);
  const found = licenceProblem(join(top, "api"), top);
  if (problem === undefined) expect(found).toBeUndefined();
  else expect(found).toMatch(problem);
});
