// Bundles src/page/ and the project's code that it uses into app.js, for browsers. The page reads no signed bytes,
// because the sidecar has verified them.
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { root } from "./children.mjs";

/**
 * The oldest browsers that have the built-ins of ES2025, as docs/reference/compatibility.md promises. esbuild adapts only
 * the syntax. The `lib` of src/page/tsconfig.json keeps newer built-ins out of the page and of every module that it imports.
 */
const BROWSERS = ["chrome136", "firefox136", "safari18.4"];

/** Modules that the page shares with the sidecar import Node.js built-ins, but only for code that the page never calls. */
const nodeOnly = {
  name: "node-only",
  setup({ onLoad, onResolve }) {
    onResolve({ filter: /^node:/ }, ({ path }) => ({ path, namespace: "node-only", sideEffects: false }));
    onLoad({ filter: /./, namespace: "node-only" }, () => ({ contents: "module.exports = {};" }));
  },
};

const isShared = (source) => source.startsWith(join(root, "src/")) && !source.startsWith(join(root, "src/page/"));

/** The shared modules have no side effects. Unless told so, esbuild keeps the field tables of unused ones. */
const pureSharedModules = {
  name: "pure-shared-modules",
  setup({ onResolve }) {
    onResolve({ filter: /^\..*\.js$/ }, ({ path, resolveDir }) => {
      const source = join(resolveDir, path).replace(/\.js$/, ".ts");
      return isShared(source) && existsSync(source) ? { path: source, sideEffects: false } : undefined;
    });
  },
};

/** Returns esbuild's metafile. */
export async function buildPage(directory) {
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: [join(root, "src/page/main.tsx")],
    outfile: join(directory, "app.js"),
    tsconfig: join(root, "src/page/tsconfig.json"),
    bundle: true,
    minify: true,
    format: "esm",
    platform: "browser",
    target: BROWSERS,
    charset: "utf8",
    legalComments: "eof",
    plugins: [nodeOnly, pureSharedModules],
    metafile: true,
    logLevel: "warning",
  });
  // A shared module's top-level statements stay in the bundle, and there a global of Node.js stops the whole page.
  const nodeGlobal = /.{0,40}\b(Buffer|process)\.\w.{0,40}/.exec(readFileSync(join(directory, "app.js"), "utf8"));
  if (nodeGlobal) throw new Error(`The page uses ${nodeGlobal[1]}, which browsers lack: ${nodeGlobal[0]}`);
  return metafile;
}
