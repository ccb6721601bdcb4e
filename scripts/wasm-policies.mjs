// Compiles nomad/policies/wasm/*.ts (AssemblyScript) and *.c (clang and lld) to the committed modules beside them.
// `--check` fails if a module differs from what its source gives. Without clang, the C module is skipped with a
// message.
//
// `--rego` also builds the Rego module, with the Open Policy Agent version that testbed/opa pins. Go takes minutes to
// compile that once, so only test:long does it. `--opa PROGRAM` uses an existing executable instead.
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { root } from "./children.mjs";

const folder = join(root, "nomad", "policies", "wasm");
const scratch = mkdtempSync(join(tmpdir(), "hypercore-wasm-"));
const check = process.argv.includes("--check");
const withRego = process.argv.includes("--rego");
const opa = process.argv.includes("--opa")
  ? process.argv[process.argv.indexOf("--opa") + 1]
  : withRego
    ? join(scratch, "opa")
    : undefined;
const bundle = join(scratch, "bundle.tar.gz");
const built = (name) => join(scratch, `${name}.wasm`);
const isCommitted = (file) => spawnSync("git", ["diff", "--quiet", "HEAD", "--", file], { cwd: folder }).status === 0;

const BUILDS = [
  ...["low-latency", "low-price"].map((name) => ({
    name,
    program: process.execPath,
    args: [
      join(root, "node_modules/assemblyscript/bin/asc.js"),
      join(folder, `${name}.ts`),
      "--use",
      "abort=",
      "--runtime",
      "stub",
      "--maximumMemory",
      "64",
      "-O2",
      "--noAssert",
      "-o",
      built(name),
    ],
  })),
  {
    name: "high-trust",
    program: "clang",
    compiler: "clang",
    args: [
      "--target=wasm32",
      "-O2",
      "-nostdlib",
      "-Wl,--no-entry",
      "-Wl,--max-memory=4194304",
      "-Wl,--strip-all",
      "-o",
      built("high-trust"),
      join(folder, "high-trust.c"),
    ],
  },
  ...(opa === undefined
    ? []
    : [
        {
          name: "short-queue",
          program: opa,
          // The module contains the path of its source. A relative path keeps the bytes the same on every machine.
          args: ["build", "-t", "wasm", "-e", "ibrl/verdicts", "-o", bundle, "short-queue.rego"],
          ...(withRego
            ? {
                first: [
                  "go",
                  "-C",
                  join(root, "testbed", "opa"),
                  "build",
                  "-o",
                  opa,
                  "github.com/open-policy-agent/opa",
                ],
              }
            : {}),
          unpack: [
            "tar",
            "-xzf",
            bundle,
            "-C",
            scratch,
            "--transform=s,.*policy.wasm$,short-queue.wasm,",
            "/policy.wasm",
          ],
        },
      ]),
];

try {
  for (const { name, program, args, compiler, first, unpack } of BUILDS) {
    let ended = { status: 0 };
    for (const [command, ...given] of [first, [program, ...args], unpack].filter((step) => step !== undefined)) {
      if (ended.status === 0)
        ended = spawnSync(command, given, { cwd: folder, encoding: "utf8", env: { ...process.env, GOWORK: "off" } });
    }
    const { status, stderr, error } = ended;
    if (error?.code === "ENOENT" && compiler !== undefined) {
      console.error(`${name}.wasm: no ${program} here: not built`);
      continue;
    }
    if (status !== 0) throw new Error(`${name}: ${error?.message ?? stderr}`);
    const module = readFileSync(built(name));
    const target = join(folder, `${name}.wasm`);
    // The C module's bytes depend on the clang version, so a test compares its decisions instead, and it is rewritten
    // only together with its source.
    if (compiler !== undefined && (check || isCommitted(`${name}.c`))) continue;
    if (!check) writeFileSync(target, module);
    else if (Buffer.compare(module, readFileSync(target)) !== 0) {
      console.error(`${name}.wasm is not what ${name}'s source gives: node scripts/wasm-policies.mjs`);
      process.exitCode = 1;
    }
  }
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
