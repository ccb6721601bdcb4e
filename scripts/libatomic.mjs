// Compiles libatomic/atomic.c with clang and lld to the committed library of each architecture.
//
// The bytes depend on the version of clang. So a library's build ID is the hash of its sources and flags, and the library
// is compiled only if that has changed. `--check` fails in that case, and needs no compiler.
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { root } from "./children.mjs";
import { hashOf } from "./sources.mjs";

const directory = join(root, "libatomic");
const SOURCES = ["atomic.c", "exports.lds"].map((name) => join(directory, name));
const TARGETS = {
  x64: ["--target=x86_64-linux-gnu"],
  // Outline atomics would call libgcc.
  arm64: ["--target=aarch64-linux-gnu", "-mno-outline-atomics"],
};
const COMPILER_FLAGS = [
  "-Os",
  "-Wall",
  "-Werror",
  "-ffreestanding",
  "-fno-stack-protector",
  "-fPIC",
  "-shared",
  "-nostdlib",
];
const LINKER_FLAGS = [
  "-fuse-ld=lld",
  "-Wl,--no-undefined,--strip-all,-soname=libatomic.so.1,--version-script=exports.lds",
];

for (const [architecture, target] of Object.entries(TARGETS)) {
  const library = join(directory, architecture, "libatomic.so.1");
  const flags = [...target, ...COMPILER_FLAGS, ...LINKER_FLAGS];
  const buildId = hashOf(SOURCES, flags.join(" "));
  if (existsSync(library) && readFileSync(library).includes(buildId, 0, "hex")) continue;
  if (process.argv.includes("--check")) {
    console.error(`The libatomic for ${architecture} is out of date. Run \`npm run generate\`.`);
    process.exit(1);
  }
  mkdirSync(dirname(library), { recursive: true });
  try {
    execFileSync("clang", [...flags, `-Wl,--build-id=0x${buildId}`, "-o", library, "atomic.c"], { cwd: directory });
  } catch (error) {
    if (error.code === "ENOENT") console.error("libatomic needs clang and lld. `npm run test:setup` installs them.");
    process.exit(1);
  }
}
