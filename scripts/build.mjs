// Generates the messages of proto/, compiles src/ to dist/ and bundles it (bundle.mjs). With --tests it also compiles
// everything to build/, where jest runs. A target whose sources have not changed is skipped. Files that are not
// TypeScript are copied, and outputs without a source are deleted.
import { createHash } from "node:crypto";
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { capture, root, tool } from "./children.mjs";
import { makeMessages, MESSAGES } from "./proto.mjs";
import { writeSbomAndLicences } from "./sbom.mjs";

const TARGETS = {
  dist: { config: "tsconfig.json", sources: ["src"], base: "src", emits: [".js", ".d.ts"] },
  build: { config: "tsconfig.test.json", sources: ["src", "test", "bench"], base: ".", emits: [".js", ".js.map"] },
};

/** Throws an error with the compiler's output. `progress` comes from src/dev/progress.js. */
export async function build(progress, { tests = false } = {}) {
  const protoStamp = stampOf("proto", [join(root, "scripts/proto.mjs"), ...filesUnder(join(root, "proto"))]);
  if (!MESSAGES.every(existsSync) || !protoStamp.isCurrent()) {
    await makeMessages();
    protoStamp.write();
  }
  for (const name of tests ? ["dist", "build"] : ["dist"]) {
    const { config, sources, base, emits } = TARGETS[name];
    const output = join(root, name);
    const files = sources.flatMap((directory) => filesUnder(join(root, directory)));
    const scripts = ["bundle", "page", "sbom"].map((script) => `scripts/${script}.mjs`);
    const settings = ["tsconfig.json", config, "package.json", "package-lock.json", ...scripts];
    const stamp = stampOf(name, [...settings.map((file) => join(root, file)), ...files]);
    if (existsSync(output) && stamp.isCurrent()) continue;

    const step = progress.step(`Compiling to ${name}/`);
    stamp.remove();
    const { code, output: errors } = await capture(tool("typescript/bin/tsc", "-p", config));
    if (code !== 0) {
      step.fail();
      throw new Error(errors);
    }
    const expected = new Set();
    for (const file of files) {
      if (isPageSource(file)) continue;
      const target = join(output, relative(join(root, base), file));
      if (isCompiled(file)) {
        // A .cts file compiles to .cjs and .d.cts.
        const withC = (extension) => (file.endsWith(".cts") ? extension.replace(/[jt]s/, "c$&") : extension);
        for (const extension of emits) expected.add(target.replace(/\.c?ts$/, withC(extension)));
      } else {
        mkdirSync(dirname(target), { recursive: true });
        copyFileSync(file, target);
        expected.add(target);
      }
    }
    for (const file of filesUnder(output)) if (!expected.has(file)) rmSync(file);
    const { buildPage } = await import("./page.mjs"); // esbuild may have been installed only a moment ago.
    const page = await buildPage(join(output, relative(base, "src"), "page"));
    if (name === "dist") {
      const { bundle } = await import("./bundle.mjs");
      writeSbomAndLicences([await bundle(), page]);
    }
    stamp.write();
    step.done();
  }
}

/** The page's code is bundled for browsers (page.mjs), so tsc does not compile it. */
const isPageSource = (file) => /[\\/]src[\\/]page[\\/].*\.(tsx?|json)$/.test(file);
const isCompiled = (file) => /\.c?ts$/.test(file) && !file.endsWith(".d.ts");

function filesUnder(directory) {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath ?? entry.path, entry.name))
    .sort();
}

/** A stamp is the hash of the files from which a target was last built. */
function stampOf(name, files) {
  const hash = createHash("sha256");
  for (const file of files)
    hash
      .update(`${relative(root, file)}\0`)
      .update(readFileSync(file))
      .update("\0");
  const digest = hash.digest("hex");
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
