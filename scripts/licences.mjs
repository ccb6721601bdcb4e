// `licences.mjs NAME` checks that the program in testbed/NAME is built from open-source code only. It reads the nearest
// licence file of every Go package in the module cache, and the header of every source file that testbed/NAME/replaced
// does not replace. It exits with NOT_RUN if the program was not built on this machine.
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { capture, NOT_RUN, root } from "./children.mjs";

const FILE = /^(un)?licen[cs]e|^copying|^mit-licen[cs]e/i;
const OPEN_SOURCE = [
  /Mozilla Public License,? v(ersion|\.) ?2\.0/i,
  /Apache License,? Version 2\.0/i,
  /Permission is hereby granted, free of charge, to any person obtaining a copy/i, // MIT
  /Redistribution and use in source and binary forms( of [\w ]+)?, with or without modification, are permitted/i, // BSD
  /Permission to use, copy, modify, and( or)? distribute this software for any purpose with or without fee is hereby granted/i, // ISC
  /This is free and unencumbered software released into the public domain/i,
];
/** Checked first, because their texts can mention an open-source licence. */
const RESTRICTED =
  /Business Source License|Server Side Public License|Elastic License|Functional Source License|Commons Clause/i;
/** Matches the SPDX identifiers of the restricted licences. */
const RESTRICTED_HEADER = /SPDX-License-Identifier:\s*(BUSL|BSL-1\.1|SSPL|Elastic|FSL)/i;
/** These modules have no licence file, and state their licence elsewhere. */
const STATED = ["github.com/tj/go-spin@v1.1.0"]; // MIT, by its Readme.md

function isOpenSource(text) {
  const words = text.replace(/[\s*#/]+/g, " ");
  return !RESTRICTED.test(words) && OPEN_SOURCE.some((licence) => licence.test(words));
}

/**
 * Returns what is wrong with the licence of the package in `directory`, or undefined if it is open-source. `moduleRoot` is the
 * root of its module, and `known` caches the results by directory.
 */
export function licenceProblem(directory, moduleRoot, known = new Map()) {
  if (known.has(directory)) return known.get(directory);
  const files = readdirSync(directory, { withFileTypes: true }).filter(
    (entry) => entry.isFile() && FILE.test(entry.name) && !/\.(go|docs)$/.test(entry.name),
  );
  const wrong = files.find(({ name }) => !isOpenSource(readFileSync(join(directory, name), "utf8")));
  let problem = wrong && `${join(directory, wrong.name)}: no open-source licence that is known here`;
  if (files.length === 0)
    problem =
      directory === moduleRoot ? `${moduleRoot}: no licence` : licenceProblem(dirname(directory), moduleRoot, known);
  known.set(directory, problem);
  return problem;
}

/** Returns one problem for each file of the package whose header names a restricted licence. */
function headerProblems([moduleRoot, directory, files], replaced) {
  return files
    .split(" ")
    .filter(Boolean)
    .map((file) => join(directory, file))
    .filter((path) => !existsSync(join(replaced, relative(moduleRoot, path))))
    .filter((path) => RESTRICTED_HEADER.test(readFileSync(path, "latin1").slice(0, 1_000)))
    .map((path) => `${path}: its header has a licence that is not open-source`);
}

const SOURCES = `{{with .Module}}{{.Dir}}\t{{$.Dir}}\t{{join $.GoFiles " "}}{{range $.CgoFiles}} {{.}}{{end}}{{end}}`;

/**
 * Returns [module directory, package directory, files] for each package in the program, or undefined if the program was
 * not built on this machine.
 */
async function packagesOf(directory) {
  const tools = join(directory, "tools.go");
  const program = existsSync(tools) ? /import _ "(.+)"/.exec(readFileSync(tools, "utf8"))?.[1] : ".";
  const command = ["go", "-C", directory, "list", "-deps", "-f", SOURCES, program];
  const { code, output } = await capture(command, { env: { ...process.env, GOWORK: "off", GOPROXY: "off" } }).catch(
    () => ({ code: 1 }),
  ); // Go is not installed.
  const packages = (output ?? "").split("\n").flatMap((line) => (line.includes("\t") ? [line.split("\t")] : []));
  return code === 0 ? packages.filter(([moduleRoot]) => moduleRoot !== directory) : undefined; // Our own module is left out.
}

if (process.argv[1] === import.meta.filename) {
  const [name] = process.argv.slice(2);
  const ours = join(root, "testbed", name);
  const packages = await packagesOf(ours);
  const known = new Map();
  const judged = packages?.filter(([moduleRoot]) => !STATED.some((module) => moduleRoot.endsWith(`/${module}`)));
  const problems = new Set(
    judged?.flatMap(([moduleRoot, directory]) => licenceProblem(directory, moduleRoot, known) ?? []),
  );
  for (const found of packages ?? [])
    for (const problem of headerProblems(found, join(ours, "replaced"))) problems.add(problem);
  for (const problem of problems) console.error(problem);
  if (packages === undefined) console.log(`${name} was not built from testbed/ on this machine`);
  process.exitCode = packages === undefined ? NOT_RUN : problems.size > 0 ? 1 : 0;
}
