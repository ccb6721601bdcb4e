/** Packs a built copy of this program with a Node.js, in the layout of the tarball from `npm run package`. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { createTar } from "nanotar";

const NAME = "hypercore-ibrl";
const NODE_JS = "bin/node";
const PARTS = ["package.json", "oclif.manifest.json", "bin", "dist/program", "dist/page", "dist/proto", "nomad"];
/** A checkout also has what the compiler has written into dist/proto, which the bundle does not read. */
const BUILD_FILES = /^dist\/proto\/[^/]+$|\.map$/;

/** Returns an uncompressed tar archive. Its bytes depend only on the names and contents of the files. */
export function packProgram(project: string, nodeJs: Uint8Array): Uint8Array {
  const paths = PARTS.flatMap((part) => filesIn(project, part)).filter(
    (path) => path !== NODE_JS && !BUILD_FILES.test(path),
  );
  const files = paths.sort().map((path) => ({ name: `${NAME}/${path}`, data: readFileSync(join(project, path)) }));
  const program = { name: `${NAME}/${NODE_JS}`, data: nodeJs, attrs: { mode: "755" } };
  return createTar([...files, program], { attrs: { mode: "644", uid: 0, gid: 0, mtime: 0 } });
}

function filesIn(project: string, path: string): string[] {
  if (!statSync(join(project, path)).isDirectory()) return [path];
  return readdirSync(join(project, path)).flatMap((name) => filesIn(project, `${path}/${name}`));
}
