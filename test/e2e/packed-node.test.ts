/** Tests the Node.js that the packages and the upload contain, and the libatomic that they bring for it. */
import { execFile } from "node:child_process";
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { downloadNodeJs, NODE_JS, type NodeArchitecture } from "../../src/cli/install/node-js.js";
import { execChroot, nodeJsLibraries } from "../../src/dev/agents/exec-chroot.js";
import { packProgram } from "../../src/runtime/program-archive.js";
import { builtProject, plainEnvironment } from "../harness/built-cli.js";
import { missing, notLinux, notRoot, testUnless, toolPath } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

const TIMEOUT_MS = 600_000;
const run = promisify(execFile);
const programs = new Map<NodeArchitecture, Promise<string>>();

/** Returns the path of the pinned program `node`. */
function pinnedNode(architecture: NodeArchitecture): Promise<string> {
  return programs.getOrInsertComputed(architecture, async () => {
    const cwd = tempDir("ibrl-packed-node-");
    await run("tar", ["-xzf", await downloadNodeJs(architecture, cwd), "package/bin/node"], { cwd });
    return join(cwd, "package/bin/node");
  });
}

async function libatomicSymbolsOf(file: string): Promise<string[]> {
  const { stdout } = await run("readelf", ["--wide", "--dyn-syms", file], { maxBuffer: 1 << 26 });
  return [...stdout.matchAll(/ (\w+)@@?(LIBATOMIC_\S+)/g)].map(([, name, version]) => `${name}@${version}`).sort();
}

// If Node.js imports none of them, delete libatomic/.
testUnless(notLinux ?? missing("readelf")).each(["x64", "arm64"] as const)(
  "the pinned Node.js for %s imports exactly the functions that our libatomic has",
  async (architecture) => {
    const ours = await libatomicSymbolsOf(join(builtProject(), "libatomic", architecture, "libatomic.so.1"));
    expect(ours).not.toEqual([]);
    expect(await libatomicSymbolsOf(await pinnedNode(architecture))).toEqual(ours);
  },
  TIMEOUT_MS,
);

testUnless(notRoot)(
  "the packed program starts in a root without libatomic, and prefers the root's own library",
  async () => {
    const root = tempDir("ibrl-bare-root-");
    const files = Object.entries(execChroot(nodeJsLibraries())).filter(([path]) => !path.includes("python"));
    const add = (chosen: typeof files) => chosen.forEach(([from, to]) => cpSync(from, join(root, to)));
    const hostLibrary = files.filter(([path]) => path.includes("libatomic"));
    add(files.filter((file) => !hostLibrary.includes(file)));
    const program = readFileSync(await pinnedNode(process.arch as NodeArchitecture));
    const unpacking = run("tar", ["-xf", "-"], { cwd: root });
    unpacking.child.stdin?.end(packProgram(builtProject(), { program, licence: Buffer.from("MIT") }));
    await unpacking;

    const env = plainEnvironment({ PATH: toolPath() });
    const node = async (...args: string[]) =>
      (await run("chroot", [root, "hypercore-ibrl/bin/node", ...args], { env })).stdout.trim();
    const loadedLibrary = () =>
      node("-p", 'process.report.getReport().sharedObjects.find((path) => path.includes("libatomic"))');
    expect(await node("hypercore-ibrl/bin/run.js", "--version")).toContain(`node-v${NODE_JS.version}`);
    expect(await loadedLibrary()).toBe(`/hypercore-ibrl/libatomic/${process.arch}/libatomic.so.1`);

    add(hostLibrary);
    expect(await loadedLibrary()).toBe(hostLibrary[0]?.[1]);
  },
  TIMEOUT_MS,
);
