// Checks that imports run one way. A file may import its own layer and the layers below it, and no files may import
// each other in a circle. Type imports count too. ARCHITECTURE.md says what each layer is for.
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";

/** The layers are paths below src/, from the top to the bottom. */
const LAYERS = [
  "page/",
  "index.ts",
  "commands/",
  // The command's subjects come first, and then the folders that they share.
  "cli/program.ts",
  "cli/install/",
  "cli/doctor/",
  "cli/probe/",
  "cli/placement/",
  "cli/usage/",
  "cli/proofs/",
  "cli/trust/",
  "cli/identity/",
  "cli/silences/",
  "cli/listings/",
  "cli/sources/",
  "cli/faults/",
  "cli/command/",
  "cli/terminal/",
  "dev/",
  "main.ts",
  "settings.ts",
  // These are the optional features, and the policy library that only they use.
  "features/stored-defaults.ts",
  "features/pruning.ts",
  "features/zone-history/",
  "features/incidents/",
  "features/federation/",
  "features/bandwidth/",
  "features/reach/",
  "features/run-records/",
  "features/traffic/",
  "features/signed-series.ts",
  "features/watchdog/",
  "features/steering/create.ts",
  "features/steering/api/",
  "features/steering/notices/",
  "features/steering/explain/",
  "features/steering/round-loop.ts",
  "features/steering/planner/",
  "features/steering/ranks/",
  "features/steering/hosts/",
  "features/steering/sites/",
  "features/steering/metrics.ts",
  "features/steering/moves/",
  "features/steering/eligibility/",
  "features/steering/health/",
  "features/steering/round/",
  "features/steering/ledger.ts",
  "features/steering/ledger-sentences.ts",
  "features/steering/update-guard.ts",
  "features/steering/client-cache.ts",
  "features/pinned-workloads/",
  "features/placement/",
  "policy/",
  // The core is below the features, so it cannot import them.
  "core.ts",
  "feature.ts",
  "api/",
  "sidecar/publish/",
  "sidecar/view/",
  "sidecar/probe/",
  "sidecar/watch/",
  "sidecar/inputs.ts",
  "sidecar/named-files.ts",
  "sidecar/measure/",
  "sidecar/self/",
  "sidecar/disk/",
  "runtime/",
  "agents/",
  "beacon/incidents/",
  "beacon/diagnosis/",
  "beacon/",
  "proto/",
  "base/",
];

const source = process.argv[2] ?? join(import.meta.dirname, "../src");
const imports = new Map(
  readdirSync(source, { recursive: true })
    .filter((file) => /\.(tsx?|js)$/.test(file) && !file.endsWith(".d.ts"))
    .map((file) => [file, importsOf(file)]),
);
const problems = [...layerProblems(), ...installerProblems(), ...circles()];
for (const problem of problems) console.error(problem);
process.exitCode = problems.length === 0 ? 0 : 1;

function importsOf(file) {
  const specifiers = readFileSync(join(source, file), "utf8").matchAll(/(?:from|import\(?)\s*"(\.[^"]+)"/g);
  const targets = [...specifiers].map(([, specifier]) => {
    const target = join(dirname(file), specifier);
    const candidates = [".ts", ".tsx"].map((extension) => target.replace(/\.js$/, extension));
    return candidates.find((candidate) => existsSync(join(source, candidate))) ?? target;
  });
  // A JavaScript file names its own declarations in JSDoc comments, and a package is in no layer.
  return targets.filter((target) => target !== file && !target.includes("node_modules"));
}

function layerProblems() {
  const layerOf = (file) => LAYERS.findIndex((layer) => file.startsWith(layer));
  return [...imports].flatMap(([file, targets]) => {
    if (layerOf(file) < 0) return [`${file} is in no layer: add its place to LAYERS in scripts/imports.mjs`];
    const above = targets.filter((target) => layerOf(target) < layerOf(file));
    return above.map((target) => `${file} imports ${target}, which is in a layer above it`);
  });
}

/** The installer runs against production clusters, so it must not depend on the code of the local test cluster. */
function installerProblems() {
  return [...imports]
    .filter(([file]) => file.startsWith("cli/install/"))
    .flatMap(([file, targets]) =>
      targets
        .filter((target) => target.startsWith("dev/"))
        .map((target) => `${file} imports ${target}, but the installer must not import dev/`),
    );
}

/** A depth-first search finds a circle when it meets a file that is already on its path. */
function circles() {
  const found = [];
  const finished = new Set();
  const visit = (file, path) => {
    if (path.includes(file)) found.push(`circle of imports: ${[...path.slice(path.indexOf(file)), file].join(" -> ")}`);
    else if (!finished.has(file)) {
      for (const target of new Set(imports.get(file))) visit(target, [...path, file]);
      finished.add(file);
    }
  };
  for (const file of imports.keys()) visit(file, []);
  return found;
}
