// Imports run down only: a file may import its own layer and those below it, and this fails on any other import.
// Cycles are oxlint's.
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";

const root = join(import.meta.dirname, "..");
/** Top to bottom. ARCHITECTURE.md says what each is for. */
const LAYERS = [
  "page",
  "index.ts",
  "commands",
  "cli",
  "dev",
  "main.ts",
  "features",
  "api",
  "sidecar",
  "runtime",
  "policy",
  "agents",
  "beacon",
  "proto",
];

const layerOf = (file) => LAYERS.indexOf(relative("src", file).split("/")[0]);
const wrong = [];
for (const name of readdirSync(join(root, "src"), { recursive: true })) {
  if (!/\.(tsx?|js)$/.test(name) || name.endsWith(".d.ts")) continue;
  const file = `src/${name}`;
  if (layerOf(file) < 0) wrong.push(`${file} is in no layer: ${LAYERS.join(", ")}`);
  for (const [, specifier] of readFileSync(join(root, file), "utf8").matchAll(/(?:from|import\()\s*"(\.[^"]+)"/g)) {
    const target = relative(root, resolve(root, dirname(file), specifier)).replace(/\.js$/, ".ts");
    if (layerOf(file) > layerOf(target)) wrong.push(`${file} imports ${target}, which is in a layer above it`);
  }
}
for (const line of wrong) console.error(line);
process.exit(wrong.length === 0 ? 0 : 1);
