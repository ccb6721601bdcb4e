/** Packs a built copy of this program with a Node.js, in the layout of the tarball from `npm run package`. */
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { createTar } from "nanotar";

const NAME = "hypercore-ibrl";
export const NODE_JS_PROGRAM = "libexec/node";
/** The script that starts Node.js, also on a host without libatomic. */
export const NODE_JS_STARTER = "bin/node";
const SBOM = "dist/program/sbom.cdx.json";
const PARTS = [
  "LICENSE",
  "package.json",
  "oclif.manifest.json",
  "bin",
  "dist/program",
  "dist/page",
  "dist/proto",
  "libatomic",
  "nomad",
];
/** A checkout also has a link to bin/run.js, and files in dist/proto that the bundle does not read. */
const CHECKOUT_FILES = /^bin\/hypercore$|^dist\/proto\/(?!grpc\/|health\/)|\.map$/;

export interface NodeJs {
  program: Uint8Array;
  /** The licences of Node.js and of the libraries that it contains. */
  licence: Uint8Array;
}

/** Returns the Node.js that runs this process. An installation that lacks the licence's text gets its address. */
export function runningNodeJs(): NodeJs {
  const path = ["LICENSE.node", "LICENSE"].map((name) => join(process.execPath, "../..", name)).find(existsSync);
  const address = `https://github.com/nodejs/node/blob/${process.version}/LICENSE\n`;
  return { program: readFileSync(process.execPath), licence: path ? readFileSync(path) : Buffer.from(address) };
}

/** Returns an uncompressed tar archive. Its bytes depend only on the names and contents of the files. */
export function packProgram(project: string, nodeJs: NodeJs): Uint8Array {
  const paths = PARTS.flatMap((part) => filesIn(project, part)).filter(
    (path) => path !== NODE_JS_STARTER && !CHECKOUT_FILES.test(path),
  );
  const files = paths.sort().map((path) => ({ name: `${NAME}/${path}`, data: contentOf(project, path) }));
  const starter = { name: `${NAME}/${NODE_JS_STARTER}`, data: starterOf(project), attrs: { mode: "755" } };
  const program = { name: `${NAME}/${NODE_JS_PROGRAM}`, data: nodeJs.program, attrs: { mode: "755" } };
  const licence = { name: `${NAME}/LICENSE.node`, data: nodeJs.licence };
  return createTar([...files, licence, starter, program], { attrs: { mode: "644", uid: 0, gid: 0, mtime: 0 } });
}

/** A checkout does not have the script in bin/, where it would hide the real `node` from a user with bin/ in PATH. */
export function starterOf(project: string): Buffer {
  return readFileSync(join(project, "libatomic/start-node.sh"));
}

/** Only an unpacked tarball's SBOM lists Node.js. With that entry, its archive would differ from the npm package's. */
function contentOf(project: string, path: string): Buffer {
  const content = readFileSync(join(project, path));
  if (path !== SBOM) return content;
  const sbom = JSON.parse(content.toString()) as { components: { type: string }[] };
  const components = sbom.components.filter(({ type }) => type !== "platform");
  return Buffer.from(JSON.stringify({ ...sbom, components }, null, 2));
}

function filesIn(project: string, path: string): string[] {
  if (!statSync(join(project, path)).isDirectory()) return [path];
  return readdirSync(join(project, path)).flatMap((name) => filesIn(project, `${path}/${name}`));
}
