// Bundles the compiled code in dist/ with its packages into dist/program/, so that the published package has no
// dependencies and a command reads few files. bin/run.js, other oclif CLIs and importers all load it from there.
import { cpSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { root } from "./children.mjs";

/**
 * Some modules find their data files at ../../page and ../../proto. The bundle is two levels below dist/, so that these
 * paths lead to dist/page and dist/proto.
 */
const OUTPUT = "dist/program/js";
/** The health and reflection services read these .proto files when they are loaded. */
const PROTO_DIRECTORIES = ["grpc-health-check/proto", "@grpc/reflection/build/proto"];

const PROTO_LOADER = "@grpc/proto-loader";
const MESSAGES = "./dist/proto/messages.js";
/** Both bundles need these large modules. Each group becomes one CommonJS file, so that the package has it once. */
const SHARED = {
  "oclif.cjs": ["@oclif/core", "@oclif/core/config", "@oclif/core/help"],
  "grpc.cjs": ["@grpc/grpc-js"],
  // grpc-js loads this only for its admin services, so no command has to parse it.
  "proto-loader.cjs": [PROTO_LOADER],
  "consul.cjs": ["consul"],
  "messages.cjs": [MESSAGES],
};
const IMPORTS_OF_SHARED = /^@(oclif\/core|grpc\/grpc-js)|^consul$|\/proto\/messages\.js$/;
/** `npm run package` collects the maps for the release. The package has neither them nor links to them. */
const SOURCE_MAPS = { sourcemap: "external", sourcesContent: false };

const COMMON_OPTIONS = {
  absWorkingDir: root,
  bundle: true,
  platform: "node",
  target: "node26",
  alias: { "jsonc-parser": "jsonc-parser/lib/esm/main.js" }, // Its main file hides its imports from a bundler.
  external: ["typescript"], // oclif loads it only to run TypeScript sources.
  // V8 keeps the source text in memory. Identifiers are not shortened, because stack traces show them.
  minifyWhitespace: true,
  minifySyntax: true,
  lineLimit: 500, // Node.js prints the whole line at which an uncaught error was thrown.
  legalComments: "none", // LICENCES.txt has the full texts.
  metafile: true,
  logLevel: "warning",
};

/** Returns the outputs of esbuild's metafiles. */
export async function bundle() {
  rmSync(join(root, "dist/program"), { recursive: true, force: true });
  const program = bundleTogether([
    "dist/cli/program.js",
    "dist/index.js",
    // package.json names these two for oclif.
    { in: "dist/commands/index.js", out: "commands" },
    "dist/cli/command/not-found.js",
    // These are started by `new URL("./NAME.js", import.meta.url)`, so all output is in one directory.
    "dist/**/*worker.js",
    "dist/dev/packet-hook.js",
  ]);
  const results = await Promise.all([program, bundleListings(), ...Object.entries(SHARED).map(bundleShared)]);
  moveSourceMaps();
  for (const directory of PROTO_DIRECTORIES)
    cpSync(join(root, "node_modules", directory), join(root, "dist/proto"), { recursive: true });
  return { outputs: Object.assign({}, ...results.map(({ metafile }) => metafile.outputs)) };
}

/** package.json cannot exclude the maps, because `plugins install` warns of each entry of `files` that is not a path. */
function moveSourceMaps() {
  const target = join(root, "dist/source-maps/js");
  mkdirSync(target, { recursive: true });
  for (const file of readdirSync(join(root, OUTPUT)))
    if (file.endsWith(".map")) renameSync(join(root, OUTPUT, file), join(target, file));
}

function bundleTogether(entryPoints) {
  return build({
    entryPoints,
    outdir: OUTPUT,
    entryNames: "[name]",
    splitting: true,
    format: "esm",
    ...COMMON_OPTIONS,
    ...SOURCE_MAPS,
    // CommonJS packages expect `require` and `__dirname`, which ES modules lack.
    banner: { js: 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);' },
    define: {
      __dirname: "import.meta.dirname",
    },
    plugins: [redirectToShared(IMPORTS_OF_SHARED)],
  });
}

/**
 * In one build with the others, this entry would be cut into dozens of shared chunks. As one CommonJS file it needs no
 * loader of ES modules, and it loads a module of Node.js only if the code that uses it runs.
 *
 * It repeats code of the other bundle, so its names are shortened to keep the package small. Its source map has them.
 */
async function bundleListings() {
  const outfile = `${OUTPUT}/listings.cjs`;
  const result = await build({
    ...COMMON_OPTIONS,
    ...SOURCE_MAPS,
    sourcemap: "inline", // The next pass continues this map.
    entryPoints: ["dist/commands/listings.js"],
    outfile,
    format: "cjs",
    plugins: [redirectToShared(IMPORTS_OF_SHARED)],
  });
  await shortenNames(outfile, SOURCE_MAPS);
  return result;
}

async function bundleShared([file, modules]) {
  const contents = modules.map((name) => `exports["${name}"] = require("${name}");`).join("\n");
  const outfile = `${OUTPUT}/${file}`;
  const result = await build({
    ...COMMON_OPTIONS,
    stdin: { contents, resolveDir: root },
    outfile,
    format: "cjs",
    define: {
      // bin/run.js checks the version of Node.js, and oclif's check would look for its own package.json.
      "process.env.OCLIF_DISABLE_ENGINE_WARNING": '"1"',
    },
    plugins: modules.includes(PROTO_LOADER) ? [] : [redirectToShared(/^@grpc\/proto-loader$/)],
  });
  await shortenNames(outfile);
  return result;
}

/**
 * V8 keeps the source text in memory, and the local names of libraries and generated code do not help in a stack trace.
 * This is a pass of its own, because
 * esbuild wraps each module in an arrow function if it shortens names while it bundles. V8 scans the functions inside
 * an arrow function again at each start, which makes a short command a tenth slower.
 */
function shortenNames(file, options = {}) {
  return build({
    ...COMMON_OPTIONS,
    ...options,
    bundle: false,
    alias: {},
    external: [],
    entryPoints: [file],
    outfile: file,
    allowOverwrite: true,
    format: "cjs",
    minifyIdentifiers: true,
  });
}

/** Returns an esbuild plug-in that takes the imports that match `filter` from the files of SHARED. */
function redirectToShared(filter) {
  const namespace = "shared";
  const setup = ({ onResolve, onLoad }) => {
    onResolve({ filter: /\.cjs$/, namespace }, ({ path }) => ({ path, external: true }));
    onResolve({ filter }, ({ path }) => ({ path: path.endsWith("/messages.js") ? MESSAGES : path, namespace }));
    onLoad({ filter: /./, namespace }, ({ path }) => {
      const file = Object.keys(SHARED).find((name) => SHARED[name].includes(path));
      if (file === undefined) throw new Error(`add ${path} to SHARED in scripts/bundle.mjs`);
      return { contents: `module.exports = require("./${file}")["${path}"];` };
    });
  };
  return { name: namespace, setup };
}
