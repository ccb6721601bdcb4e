// Bundles the compiled code in dist/ with its packages into dist/program/, so that the published package has no
// dependencies and a command reads few files. bin/run.js, other oclif CLIs and importers all load it from there.
import { cpSync, rmSync } from "node:fs";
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

/** Returns esbuild's metafile. */
export async function bundle() {
  rmSync(join(root, "dist/program"), { recursive: true, force: true });
  const { metafile } = await bundleTogether([
    "dist/cli/program.js",
    "dist/index.js",
    // package.json names these two for oclif.
    { in: "dist/commands/index.js", out: "commands" },
    "dist/cli/command/not-found.js",
    // These are started by `new URL("./NAME.js", import.meta.url)`, so all output is in one directory.
    "dist/**/*worker.js",
    "dist/dev/packet-hook.js",
  ]);
  // In one build with the others, this entry would be cut into dozens of shared chunks. It has no other packages.
  await bundleTogether(["dist/commands/listings.js"]);
  for (const directory of PROTO_DIRECTORIES)
    cpSync(join(root, "node_modules", directory), join(root, "dist/proto"), { recursive: true });
  return metafile;
}

function bundleTogether(entryPoints) {
  return build({
    absWorkingDir: root,
    entryPoints,
    outdir: OUTPUT,
    entryNames: "[name]",
    bundle: true,
    splitting: true,
    format: "esm",
    platform: "node",
    target: "node20.19",
    external: ["typescript"], // oclif loads it only to run TypeScript sources.
    // V8 keeps the source text in memory. Identifiers are not shortened, because stack traces show them.
    minifyWhitespace: true,
    minifySyntax: true,
    lineLimit: 500, // Node.js prints the whole line at which an uncaught error was thrown.
    legalComments: "none", // LICENCES.txt has the full texts.
    // CommonJS packages expect `require` and `__dirname`, which ES modules lack.
    banner: { js: 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);' },
    define: {
      __dirname: "import.meta.dirname",
      // bin/run.js checks the version of Node.js, and oclif's check would look for its own package.json.
      "process.env.OCLIF_DISABLE_ENGINE_WARNING": '"1"',
    },
    metafile: true,
    logLevel: "warning",
  });
}
