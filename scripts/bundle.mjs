// Makes dist/program/ of dist/ and its packages: what bin/run.js runs. A command starts in a fraction of the time,
// since few files are read and V8 keeps what it compiled (bin/load.js does that, for CommonJS only). Stack traces still
// have the names of our own functions. What is published has no packages beside it, so the files that others load are
// replaced by ones that need none: dist/commands/ is for other host CLIs, dist/index.js is to be imported.
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import { build, transform } from "esbuild";
import { root } from "./children.mjs";
import { commandsOfPlugins, manifest } from "./manifest.mjs";

const dist = join(root, "dist");
/**
 * Each build has a folder by its own hash, since V8 does not see by itself that code it compiled before is of another
 * build.
 */
const output = (build) => join(dist, "program", build);
const ANY = output("build");
const json = (path) => JSON.parse(readFileSync(path, "utf8"));
/**
 * Each is a part of its own. The others share one, because esbuild makes a part for each set of commands that shares
 * something.
 */
const ALONE = new Set(["cluster:metrics", "cluster:list", "cluster:links", "sidecar", "help", "autocomplete:script"]);
/** What `cluster metrics`, `list` and `links` load in any case. */
const OF_NODES = [
  "commands/cluster/metrics",
  "commands/cluster/list",
  "commands/cluster/links",
  "beacon/records/keys",
  "api/client/client",
  "api/client/policy-client",
];
/** Loaded only if they are used. They share a part. */
const PACKAGES = [
  "@grpc/proto-loader",
  "@grpc/reflection",
  "@opentelemetry/api",
  "grpc-health-check",
  "minimatch",
  "pino-pretty",
  "protobufjs",
  "protobufjs/ext/descriptor.js",
  "semver",
  "tinyglobby",
];
/** They read files of their own, which are copied to the same places below `packages/`. */
const WITH_FILES = {
  "grpc-health-check": ["proto/health/v1/health.proto"],
  "@grpc/reflection": ["v1", "v1alpha"].map((version) => `build/proto/grpc/reflection/${version}/reflection.proto`),
};

/**
 * Packages and generated code: seldom read in a stack trace, so their inner names are shortened. Reading less makes a
 * start quicker.
 */
const FOREIGN = /[\\/](node_modules|dist[\\/]proto)[\\/].*\.js$/;

/** `page`: what esbuild says of the page's program (page.mjs). */
export async function bundle(page) {
  const { DETAILS } = await import("../dist/cli/program.js");
  const taken = new Map(commandsOfPlugins().map(({ id, file }) => [id, file]));
  const fileOf = (id, { relativePath }) => JSON.stringify(taken.get(id) ?? join(root, ...relativePath));
  const { commands: listed } = await manifest();
  const commands = Object.entries(listed).map(([id, command]) => ({
    id,
    key: JSON.stringify(id),
    command,
    file: fileOf(id, command),
  }));
  const fieldsOf = (command, isWanted) =>
    Object.fromEntries(Object.entries(command).filter(([name]) => isWanted(name)));
  const part = (isWanted) => Object.fromEntries(commands.map(({ id, command }) => [id, fieldsOf(command, isWanted)]));
  const { name, version, description, type, oclif } = json(join(root, "package.json"));

  const others = commands.filter(({ id }) => !ALONE.has(id));
  const loadOther = (key) => `async () => (await import("others")).default[${key}]()`;
  const loaderOf = ({ id, key, file }) => (ALONE.has(id) ? `() => import(${file})` : loadOther(key));
  const modules = {
    program: `
      import { readFileSync } from "node:fs";
      import { join } from "node:path";
      import { runProgram } from "./cli/program.js";
      export const load = { ${commands.map((command) => `${command.key}: ${loaderOf(command)}`).join(", ")} };
      export const start = (argv) => runProgram(argv, {
        root: join(__dirname, "../../.."),
        pjson: ${JSON.stringify({ name, version, description, type, oclif })},
        commands: ${JSON.stringify(part((field) => !DETAILS.includes(field)))},
        details: () => JSON.parse(readFileSync(join(__dirname, "details.json"), "utf8")),
        load,
      });`,
    others: `export default { ${others.map(({ key, file }) => `${key}: () => require(${file})`).join(", ")} };`,
    packages: `export default { ${PACKAGES.map((name) => `"${name}": () => require("${name}")`).join(", ")} };`,
  };
  const workerFiles = new Set();
  const { outputFiles, metafile } = await build({
    entryPoints: ["program", "packages"],
    outdir: ANY,
    outExtension: { ".js": ".cjs" },
    bundle: true,
    splitting: true,
    format: "esm", // only this one can be split; see below
    platform: "node",
    target: "node20.19",
    write: false,
    metafile: true,
    absWorkingDir: root,
    logLevel: "warning",
    plugins: [
      foreign,
      places(workerFiles),
      {
        name: "made here",
        setup({ onLoad, onResolve }) {
          onResolve({ filter: new RegExp(`^(${Object.keys(modules).join("|")})$`) }, ({ path }) => ({
            path,
            namespace: "made",
          }));
          onLoad({ filter: /./, namespace: "made" }, ({ path }) => ({ resolveDir: dist, contents: modules[path] }));
        },
      },
    ],
    define: { "process.env.OCLIF_DISABLE_ENGINE_WARNING": '"1"' }, // bin/run.js has looked
  });
  const scripts = scriptsOf(metafile.outputs);
  const partOf = async ({ path, text }) => [scripts.get(basename(path)), basename(path), await commonJs(text, scripts)];
  const parts = await Promise.all(outputFiles.map(partOf));
  const partsOf = (script) =>
    parts.flatMap(([of, name, code]) => (of === script ? `\n${JSON.stringify(name)}: ${code}` : []));
  const files = [...new Set(scripts.values())].map((script) => [script, `({${partsOf(script).join(",")}})`]);
  files.push(["details.json", JSON.stringify(part((field) => DETAILS.includes(field)))]);
  const workers = await standing([...workerFiles]);
  for (const { path, text } of workers.outputFiles) files.push([basename(path), text]);
  const library = await standing([join(dist, "index.js"), join(dist, "cli/command/not-found.js")]);
  const inputs = [metafile, workers.metafile, library.metafile, page].flatMap((built) => Object.keys(built.inputs));
  files.push(["LICENCES.txt", licencesOf(inputs)]);
  for (const path of Object.entries(WITH_FILES).flatMap(([name, paths]) => paths.map((path) => join(name, path)))) {
    files.push([join("packages", path), readFileSync(join(root, "node_modules", path), "utf8")]);
  }
  const folder = output(createHash("sha256").update(JSON.stringify(files)).digest("hex").slice(0, 16));
  rmSync(dirname(folder), { recursive: true, force: true });
  for (const [name, content] of files) write(join(folder, name), content);
  for (const { path, text } of library.outputFiles) write(path, text);
  for (const {
    key,
    command: { relativePath },
  } of commands)
    write(join(root, ...relativePath), inHost(key, relativePath.length - 1));
}

function write(file, content) {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, content);
}

/** The command as another host CLI loads it. */
const inHost = (key, depth) => `import program from "${"../".repeat(depth)}bin/load.js";
export default (await program.load("program.cjs/program.cjs").load[${key}]()).default;
`;

/** Modules that are loaded by themselves: each becomes one file, of the same name, that needs no other. */
function standing(entryPoints) {
  return build({
    entryPoints,
    outdir: dist,
    outbase: dist,
    bundle: true,
    format: "esm",
    platform: "node",
    target: "node20.19",
    // For packages that are CommonJS.
    banner: { js: 'import { createRequire } from "node:module";\nconst require = createRequire(import.meta.url);' },
    minifyWhitespace: true,
    write: false,
    metafile: true,
    absWorkingDir: root,
    logLevel: "warning",
    plugins: [foreign],
  });
}

/**
 * Which file each of esbuild's parts goes to. What every command loads is in one file, and what the commands that list
 * nodes load is in another: reading many files takes longer than running them.
 */
function scriptsOf(outputs) {
  const scripts = new Map();
  const add = (path, script) => {
    if (scripts.has(basename(path))) return;
    scripts.set(basename(path), script);
    const imported = outputs[path].imports.filter(({ kind, external }) => kind === "import-statement" && !external);
    for (const { path } of imported) add(path, script);
  };
  const paths = Object.keys(outputs);
  const isOfAll = (path) => basename(path) === "program.cjs" || outputs[path].entryPoint?.startsWith("instead:");
  for (const path of paths) if (isOfAll(path)) add(path, "program.cjs");
  for (const path of paths)
    if (OF_NODES.some((name) => outputs[path].entryPoint === `dist/${name}.js`)) add(path, "nodes.cjs");
  for (const path of paths) if (!scripts.has(basename(path))) scripts.set(basename(path), basename(path));
  return scripts;
}

/** Of the packages in the bundle, which ask to be named with it. */
function licencesOf(inputs) {
  const packages = new Set(
    inputs.flatMap((file) => /^(?:instead:)?(.*node_modules\/(?:@[^/]+\/)?[^/]+)\//.exec(file)?.[1] ?? []),
  );
  return [...packages]
    .sort((a, b) => (a < b ? -1 : 1))
    .map((folder) => {
      const { name, version, license } = json(join(root, folder, "package.json"));
      const file = readdirSync(join(root, folder)).find((entry) => /^licen[cs]e/i.test(entry));
      return `${name} ${version} (${license})\n\n${file === undefined ? "" : readFileSync(join(root, folder, file), "utf8")}`;
    })
    .join("\n\n");
}

/** esbuild puts two getters before each export, and defines them one by one. One object with a getter each is quicker. */
const EXPORTS =
  /var stdin_exports=\{\};__export\d*\(stdin_exports,\{(.*?)\}\);module\.exports=__toCommonJS\d*\(stdin_exports\);/;
const EXPORTED = /([\w$]+):\(\)=>([\w$.]+)/g;

/**
 * A function, as bin/load.js calls it. Other parts are loaded by `require` too, by file and name. V8 cannot import from
 * code that it kept: bin/load.js does that.
 */
async function commonJs(text, scripts) {
  const options = { format: "cjs", platform: "node", target: "node20.19", minifyWhitespace: true, minifySyntax: true };
  const { code } = await transform(text, options);
  const own = code
    // bin/load.js reads ASCII only, and esbuild leaves other characters in regular expressions as they are.
    .replace(/[\u0080-\uffff]/g, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`)
    .replace(EXPORTS, (_, names) => `module.exports={__esModule:!0,${names.replace(EXPORTED, "get $1(){return $2}")}};`)
    .replace(/\bimport\(("\.\/[\w-]+\.cjs")\)/g, "Promise.resolve().then(() => require($1))")
    .replace(/\bimport\((?!\))/g, "importModule(")
    .replace(/\brequire\("\.\/([\w-]+\.cjs)"\)/g, (_, name) => `require("./${scripts.get(name)}/${name}")`);
  const packageOf = `\nfunction packageOf(id) { return require("./${scripts.get("packages.cjs")}/packages.cjs").default[id](); }`;
  return `function (exports, require, module, __filename, __dirname, importModule) {${own}${own.includes("packageOf") ? packageOf : ""}\n}`;
}

/**
 * What would be loaded at every start and is seldom used. oclif looks for plug-ins with the first four, which it never
 * has to here. With fs/promises it reads one small file, and node:fs does that sooner.
 */
function later(name) {
  const load = PACKAGES.includes(name) ? "packageOf" : "require";
  return `module.exports = new Proxy({}, { get: (_, key) => ${load}("${name}")[key] });`;
}
const INSTEAD = {
  "@grpc/proto-loader": later("@grpc/proto-loader"),
  "@opentelemetry/api": later("@opentelemetry/api"),
  lilconfig: later("lilconfig"),
  minimatch: later("minimatch"),
  semver: later("semver"),
  tinyglobby: later("tinyglobby"),
  "cli-spinners": later("cli-spinners"),
  debug: 'module.exports = process.env.DEBUG ? require("debug") : () => () => {};',
  "node:child_process": later("node:child_process"),
  "node:fs/promises":
    'module.exports = new Proxy({}, { get: (_, key) => async (...args) => require("node:fs")[key + "Sync"](...args) });',
  "node:perf_hooks": later("node:perf_hooks"),
  "node:readline": later("node:readline"),
  ejs: 'exports.render = (text, data) => (text.includes("%") ? require("ejs").render(text, data) : text);',
};
/** What oclif imports at each start, to know whether it runs under WSL. */
const IMPORTED = {
  "wsl-utils": `
    export const isWsl = /microsoft/i.test(process.getBuiltinModule("node:os").release());
    export const powerShellPath = async () => (await import("wsl-utils")).powerShellPath();`,
};
/** Of oclif's help, a command uses only what looks for the flag --help. */
const help = `
  const util = require("./lib/help/util.js");
  module.exports = new Proxy({}, { get: (_, key) => util[key] ?? require("./lib/help/index.js")[key] });`;
const HELP = { "./help": help, "../help/index": help };
const OURS = {
  "pino-pretty": 'export default (options) => packageOf("pino-pretty").default(options)',
  "string-width": 'export default (text) => require("string-width").default(text);',
};

const foreign = {
  name: "foreign",
  setup({ onLoad }) {
    onLoad({ filter: FOREIGN }, async ({ path }) => {
      const name = Object.keys(WITH_FILES).find((name) => path.startsWith(join(root, "node_modules", name, "build")));
      const place =
        name === undefined
          ? "__dirname"
          : `(__dirname + "/packages/${relative(join(root, "node_modules"), dirname(path))}")`;
      const source = readFileSync(path, "utf8").replaceAll("__dirname", place);
      // long would compile WebAssembly at each start, and divides without it too.
      return { contents: (await transform(source, { minify: true, define: { WebAssembly: "undefined" } })).code };
    });
  },
};

/**
 * A module's own place stays what it was: files that it finds by it are beside dist/, or in dist/page. `workers` gets
 * what is started as one.
 */
const places = (workers) => ({
  name: "places",
  setup({ onLoad, onResolve }) {
    const instead = (modules, isMeant, resolveDir) => {
      const filter = new RegExp(`^(${Object.keys(modules).join("|")})$`);
      onResolve({ filter }, ({ path, namespace, kind, importer }) => {
        if (namespace !== "file" || !isMeant(kind, importer)) return undefined;
        return { path, namespace: "instead", pluginData: { contents: modules[path], resolveDir } };
      });
    };
    const oclif = join(root, "node_modules/@oclif/core");
    instead(INSTEAD, (kind) => kind === "require-call", oclif);
    instead(IMPORTED, (kind) => kind === "dynamic-import", oclif);
    instead(
      HELP,
      (_, importer) => dirname(importer) === join(oclif, "lib") || dirname(importer) === join(oclif, "lib/errors"),
      oclif,
    );
    instead(OURS, (kind) => kind === "import-statement", root);
    onLoad({ filter: /./, namespace: "instead" }, ({ pluginData }) => pluginData);
    onLoad({ filter: /[\\/]dist[\\/].*\.js$/ }, ({ path }) => {
      const builtin = (name) => `process.getBuiltinModule("node:${name}")`; // a file can have its own `require`
      const place = `${builtin("path")}.join(__dirname, ${JSON.stringify(relative(ANY, path))})`;
      const contents = readFileSync(path, "utf8")
        .replaceAll(/new URL\("\.\/([\w-]+\.js)", import\.meta\.url\)/g, (_, name) => {
          workers.add(join(dirname(path), name));
          return `${builtin("url")}.pathToFileURL(${builtin("path")}.join(__dirname, "${name}"))`;
        })
        .replaceAll("createRequire(import.meta.url)", "packageOf")
        .replaceAll("import.meta.url", `${builtin("url")}.pathToFileURL(${place}).href`)
        .replaceAll("import.meta.dirname", `${builtin("path")}.dirname(${place})`);
      return { contents };
    });
  },
});
