// Generates src/proto/messages.{js,d.ts} from proto/, with the static target of protobufjs. The build calls it.
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { capture, root, tool } from "./children.mjs";

export const MESSAGES = ["messages.js", "messages.d.ts"].map((name) => join(root, "src/proto", name));

const FLAGS = [
  "--target=static-module",
  "--wrap=es6",
  "--es6",
  "--keep-case",
  "--dependency=protobufjs/minimal.js",
  "--root=hypercore_ibrl",
  ...["service", "delimited", "create", "verify", "convert", "typeurl"].map((part) => `--no-${part}`),
];

/** Throws an error with the generator's output if the generator fails. */
export async function makeMessages() {
  const work = mkdtempSync(join(tmpdir(), "ibrl-proto-"));
  const [js, dts] = ["messages.js", "messages.d.ts"].map((name) => join(work, name));
  const run = async (name, ...args) => {
    const { code, output } = await capture(tool(`protobufjs-cli/bin/${name}`, ...args));
    if (code !== 0) throw new Error(output);
  };
  try {
    await run("pbjs", ...FLAGS, "-o", js, "proto/cluster.proto", "proto/ibrl.proto");
    await run("pbts", "-o", dts, js);
    const [program, types] = [js, dts].map((file) => readFileSync(file, "utf8"));
    mkdirSync(dirname(MESSAGES[0]), { recursive: true }); // A new clone does not have this directory.
    writeFileSync(MESSAGES[0], madeWhenUsed(program));
    writeFileSync(MESSAGES[1], types);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

/**
 * Rewrites the generated code so that each message class is defined at its first use. A command uses about a dozen of
 * the hundred messages, and defining all of them would slow its start.
 */
export function madeWhenUsed(generated) {
  const later = `
const $later = (to, name, make) => Object.defineProperty(to, name, {
    configurable: true, enumerable: true,
    get: () => { const value = make(); Object.defineProperty(to, name, { value, writable: true, enumerable: true, configurable: true }); return value; }
});
`;
  const deferred = replaceOrThrow(
    generated,
    /^( +)(\w+)\.([A-Z]\w*) = \(function\(\) \{$([^]*?)^\1\}\)\(\);$/gm,
    '$1$$later($2, "$3", function() {$4$1});',
  );
  return replaceOrThrow(deferred, /\n\/\/ Exported root namespace/, `${later}\n// Exported root namespace`);
}

function replaceOrThrow(code, pattern, replacement) {
  if (code.search(pattern) === -1)
    throw new Error(`The output of protobufjs has no match for ${pattern}. Update that pattern in scripts/proto.mjs.`);
  return code.replace(pattern, replacement);
}
