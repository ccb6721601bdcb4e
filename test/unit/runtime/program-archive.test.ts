import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { packProgram } from "../../../src/runtime/program-archive.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { tempDir } from "../../harness/temp-dir.js";

const { addNodeToSbom } = (await import(join(projectRoot(), "scripts/sbom.mjs"))) as {
  addNodeToSbom: (directory: string, version: string) => void;
};

const FILES = [
  "LICENSE",
  "package.json",
  "oclif.manifest.json",
  "bin/run.js",
  "dist/program/a.js",
  "dist/page/a.js",
  "dist/proto/grpc/a.proto",
  "libatomic/start-node.sh",
  "nomad/a.hcl",
];
const NODE_JS = { program: Buffer.from("node"), licence: Buffer.from("MIT") };

function project(files: readonly string[], mode: number): string {
  const root = tempDir("ibrl-archive-");
  for (const file of files) {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), file, { mode });
    utimesSync(join(root, file), mode, mode);
  }
  return root;
}

describe("packProgram", () => {
  test("gives a checkout and an unpacked tarball the same bytes", () => {
    const checkout = project([...FILES, "dist/proto/messages.js", "dist/proto/sample/a.proto", "src/main.ts"], 0o600);
    const unpacked = project([...FILES.toReversed(), "bin/node", "libexec/node"], 0o755);
    for (const root of [checkout, unpacked])
      writeFileSync(join(root, "dist/program/sbom.cdx.json"), '{"components":[{"type":"library"}]}');
    addNodeToSbom(unpacked, "26.0.0");
    expect(Buffer.compare(packProgram(checkout, NODE_JS), packProgram(unpacked, NODE_JS))).toBe(0);
  });

  test("makes an archive that tar unpacks, with a Node.js that can be run", () => {
    const cwd = tempDir("ibrl-archive-");
    execFileSync("tar", ["-xf", "-"], { cwd, input: packProgram(project(FILES, 0o600), NODE_JS) });
    expect(FILES.map((file) => readFileSync(join(cwd, "hypercore-ibrl", file), "utf8"))).toEqual(FILES);
    expect(readFileSync(join(cwd, "hypercore-ibrl/LICENSE.node"), "utf8")).toBe("MIT");
    for (const program of ["bin/node", "libexec/node"])
      expect(statSync(join(cwd, "hypercore-ibrl", program)).mode & 0o111).toBe(0o111);
  });
});
