// Keeps build/ as a copy of src/, test/ and bench/ without types. Benchmarks run from there, and so do the workers and
// child processes of tests. Only changed files are transpiled, and types are not checked, so an edit costs milliseconds.
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { transform, version } from "esbuild";
import { root } from "./children.mjs";
import { buildPage } from "./page.mjs";
import { filesUnder, hashOf, isCompiled, isPageSource } from "./sources.mjs";

const OUTPUT = join(root, "build");
/** Maps each source to the hash with which it was last transpiled. */
const HASHES = join(OUTPUT, "hashes.json");
const tsconfigRaw = readFileSync(join(root, "tsconfig.json"), "utf8");

export const outputOf = (file) => join(OUTPUT, relative(root, isCompiled(file) ? file.replace(/ts$/, "js") : file));

export const transformOptions = (file) => ({
  loader: "ts",
  format: file.endsWith(".cts") ? "cjs" : "esm",
  target: "node26",
  sourcefile: file,
  sourcesContent: false,
  tsconfigRaw,
});

export async function transpile() {
  if (!existsSync(HASHES)) rmSync(OUTPUT, { recursive: true, force: true });
  const previous = existsSync(HASHES) ? JSON.parse(readFileSync(HASHES, "utf8")) : {};
  const sources = ["src", "test", "bench"]
    .flatMap((directory) => filesUnder(join(root, directory)))
    .filter((file) => !file.endsWith(".test.ts"));
  const salt = hashOf([import.meta.filename, join(root, "package-lock.json")], version + tsconfigRaw);
  const hashes = Object.fromEntries(sources.map((file) => [relative(root, file), hashOf([file], salt)]));
  const differing = (names) => names.filter((name) => previous[name] !== hashes[name]).map((name) => join(root, name));
  const outdated = differing(Object.keys(previous));
  const changed = differing(Object.keys(hashes));
  if (outdated.length + changed.length === 0) return;

  // If this run fails halfway, the next one starts afresh.
  rmSync(HASHES, { force: true });
  for (const file of outdated) rmSync(outputOf(file), { force: true });
  await Promise.all(changed.filter((file) => !isPageSource(file)).map(writeOutput));
  await buildPage(join(OUTPUT, "src/page"));
  writeFileSync(HASHES, JSON.stringify(hashes));
}

async function writeOutput(file) {
  const source = readFileSync(file);
  const content = isCompiled(file) ? (await transform(source, transformOptions(file))).code : source;
  mkdirSync(dirname(outputOf(file)), { recursive: true });
  writeFileSync(outputOf(file), content);
}
