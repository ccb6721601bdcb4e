// Generates the messages of proto/, compiles src/ to dist/ and bundles it (bundle.mjs). With --tests it also refreshes
// build/ (transpile.mjs). A target whose sources have not changed is skipped. Files that are not TypeScript are copied,
// and outputs without a source are deleted. Modules that import esbuild are loaded late, because setup.mjs imports this
// file before it installs the packages.
import { copyFileSync, cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { capture, root, tool } from "./children.mjs";
import { makeMessages, MESSAGES } from "./proto.mjs";
import { writeSbomAndLicences } from "./sbom.mjs";
import { filesUnder, hashOf, isCompiled, isPageSource } from "./sources.mjs";

/** The package has the Go pins under other names, which src/dev/binaries/go-pins.ts explains. */
const GO_PINS = ["consul", "nomad"].flatMap((name) =>
  ["mod", "sum"].map((extension) => ({
    source: `testbed/${name}/go.${extension}`,
    target: `dist/go-pins/${name}-${extension}.txt`,
  })),
);

/** Throws an error with the compiler's output. `progress` comes from src/dev/progress.js. */
export async function build(progress, { tests = false } = {}) {
  await buildMessages();
  await buildDist(progress);
  if (tests) await buildForTests();
}

/** Builds what a unit test needs, which leaves out the type check and the bundle. */
export async function buildForTests() {
  await buildMessages();
  const { transpile } = await import("./transpile.mjs");
  await transpile();
}

async function buildMessages() {
  const stamp = stampOf("proto", [join(root, "scripts/proto.mjs"), ...filesUnder(join(root, "proto"))]);
  if (MESSAGES.every(existsSync) && stamp.isCurrent()) return;
  await makeMessages();
  stamp.write();
}

async function buildDist(progress) {
  const output = join(root, "dist");
  const files = filesUnder(join(root, "src")).filter((file) => !file.endsWith(".md"));
  const scripts = ["bundle", "page", "sbom"].map((script) => `scripts/${script}.mjs`);
  const settings = [
    "tsconfig.json",
    "package.json",
    "package-lock.json",
    ...scripts,
    ...GO_PINS.map(({ source }) => source),
  ];
  const stamp = stampOf("dist", [...settings.map((file) => join(root, file)), ...files]);
  if (existsSync(output) && stamp.isCurrent()) return;

  const step = progress.step("Compiling to dist/");
  stamp.remove();
  const { code, output: errors } = await capture(tool("typescript/bin/tsc", "-p", "tsconfig.json"));
  if (code !== 0) {
    step.fail();
    throw new Error(errors);
  }
  const expected = new Set();
  for (const file of files) {
    if (isPageSource(file)) continue;
    const target = join(output, relative(join(root, "src"), file));
    if (isCompiled(file)) {
      // A .cts file compiles to .cjs and .d.cts.
      for (const extension of [".$1js", ".d.$1ts"]) expected.add(target.replace(/\.(c?)ts$/, extension));
    } else {
      mkdirSync(dirname(target), { recursive: true });
      copyFileSync(file, target);
      expected.add(target);
    }
  }
  for (const file of filesUnder(output)) if (!expected.has(file)) rmSync(file);
  for (const { source, target } of GO_PINS) cpSync(join(root, source), join(root, target));
  const { buildPage } = await import("./page.mjs");
  const { bundle } = await import("./bundle.mjs");
  const page = await buildPage(join(output, "page"));
  writeSbomAndLicences([await bundle(), page]);
  stamp.write();
  step.done();
}

/** A stamp is the hash of the files from which a target was last built. */
function stampOf(name, files) {
  const digest = hashOf(files);
  const stamp = join(root, "node_modules", ".cache", "hypercore-ibrl", `${name}.sha256`);
  return {
    isCurrent: () => existsSync(stamp) && readFileSync(stamp, "utf8") === digest,
    remove: () => rmSync(stamp, { force: true }),
    write: () => {
      mkdirSync(dirname(stamp), { recursive: true });
      writeFileSync(stamp, digest);
    },
  };
}

/**
 * npm runs `postprepare` after each installation here, and so for a dependency from git too. If the devDependencies
 * were left out, there is nothing to build with. It is not named `prepare`: npm warns of that in a package that is
 * installed from a file.
 */
const lacksDevDependencies =
  process.env.npm_lifecycle_event === "postprepare" && !existsSync(join(root, "node_modules/typescript"));

if (process.argv[1] === import.meta.filename && !lacksDevDependencies) {
  const { createProgress } = await import("../src/dev/progress.js");
  try {
    await build(createProgress(), { tests: process.argv.includes("--tests") });
  } catch (error) {
    console.error(error.message);
    process.exitCode = 1;
  }
}
