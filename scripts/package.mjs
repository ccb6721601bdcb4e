// `npm run package` writes to packages/: a .deb with the systemd unit and a tarball, each for x64 and arm64 and with
// Node.js inside, the npm package with its SBOM and source maps, and SHA256SUMS.
// It needs dpkg-deb, tar, and the npm registry, which has Node.js.
// With --tarball, it writes only the tarball for this machine's architecture and SHA256SUMS, and needs no dpkg-deb.
import { createHash } from "node:crypto";
import {
  chmodSync,
  copyFileSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { createProgress } from "../src/dev/progress.js";
import { build } from "./build.mjs";
import { capture, root } from "./children.mjs";
import { packageVersion } from "./package-version.mjs";
import { addNodeToSbom, LICENCES, SBOM } from "./sbom.mjs";
import { setup } from "./setup.mjs";

const DEBIAN = { x64: "amd64", arm64: "arm64" };
const NAME = "hypercore-ibrl";
const UNIT = `${NAME}.service`;
const HOME = `/usr/lib/${NAME}`;
const output = join(root, "packages");

/** These modules exist only after the build. */
const builtModule = (path) => import(join(root, "dist", path));

async function run(...command) {
  const { code, output: text } = await capture(command);
  if (code !== 0) throw new Error(`${command.slice(0, 3).join(" ")} ended with code ${code}:\n${text}`);
  return text;
}

/** Unpacks the npm package and adds Node.js, so that `./hypercore` in the directory needs nothing else. */
async function makeTree(directory, packed, architecture, work) {
  await run("tar", "-xzf", packed, "-C", work);
  renameSync(join(work, "package"), directory);
  const { downloadNodeJs, NODE_JS } = await builtModule("cli/install/node-js.js");
  const { NODE_JS_PROGRAM, NODE_JS_STARTER, starterOf } = await builtModule("runtime/program-archive.js");
  const archive = await downloadNodeJs(architecture, work);
  await run("tar", "-xzf", archive, "-C", work, "package/bin/node", "package/LICENSE");
  mkdirSync(join(directory, "libexec"));
  renameSync(join(work, "package/bin/node"), join(directory, NODE_JS_PROGRAM));
  writeFileSync(join(directory, NODE_JS_STARTER), starterOf(directory), { mode: 0o755 });
  renameSync(join(work, "package/LICENSE"), join(directory, "LICENSE.node"));
  rmSync(join(work, "package"), { recursive: true });
  addNodeToSbom(directory, NODE_JS.version);
  const start = '#!/bin/sh\nhere=$(dirname "$(readlink -f "$0")")\nexec "$here/bin/node" "$here/bin/run.js" "$@"\n';
  writeFileSync(join(directory, "hypercore"), start, { mode: 0o755 });
}

/** The person who makes the package maintains it. Debian's own tools read the same two variables. */
function maintainerOf({ DEBFULLNAME: name, DEBEMAIL: address }) {
  if (!address) return undefined;
  const maintainer = address.includes("<") ? address : `${name || NAME} <${address}>`;
  if (/^[^<>\n]+ <[^<>@\s]+@[^<>@\s]+>$/.test(maintainer)) return maintainer;
  throw new Error(`DEBFULLNAME and DEBEMAIL are not a name and an e-mail address: ${JSON.stringify(maintainer)}`);
}

/** Debian Policy 12.5 wants the licences of all that the package contains in one file. */
function copyrightOf(home) {
  return [
    `${NAME} is licensed under the Apache License, Version 2.0. On Debian, its text is in\n/usr/share/common-licenses/Apache-2.0.`,
    `The package contains Node.js, with this licence:`,
    readFileSync(join(home, "LICENSE.node"), "utf8"),
    "It also contains these libraries, with their licences:",
    readFileSync(join(home, LICENCES), "utf8"),
  ].join("\n\n");
}

function addDebian(tree, version, architecture, maintainer) {
  const write = (path, text, mode = 0o644) => {
    mkdirSync(join(tree, path, ".."), { recursive: true });
    writeFileSync(join(tree, path), text, { mode });
  };
  mkdirSync(join(tree, "usr/bin"));
  symlinkSync(`../lib/${NAME}/hypercore`, join(tree, "usr/bin/hypercore"));
  mkdirSync(join(tree, "etc"));
  mkdirSync(join(tree, "etc", NAME), { mode: 0o700 });
  const unit = readFileSync(join(root, "nomad", UNIT), "utf8");
  write(`lib/systemd/system/${UNIT}`, unit.replaceAll(`/usr/lib/node_modules/${NAME}`, HOME));
  write(`usr/share/doc/${NAME}/copyright`, copyrightOf(join(tree, HOME)));
  const { description } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  write(
    "DEBIAN/control",
    `Package: ${NAME}
Version: ${version}
Architecture: ${DEBIAN[architecture]}
Maintainer: ${maintainer}
Depends: libc6 (>= 2.28), libstdc++6 (>= 8), init-system-helpers (>= 1.52), passwd
Recommends: traceroute
Suggests: consul, nftables
Section: net
Priority: optional
Description: ${description}
`,
  );
  for (const script of readdirSync(join(root, "scripts/debian"))) {
    copyFileSync(join(root, "scripts/debian", script), join(tree, "DEBIAN", script));
    chmodSync(join(tree, "DEBIAN", script), 0o755);
  }
}

async function makeDebian(home, version, architecture, maintainer) {
  const tree = `${home}-debian`;
  mkdirSync(join(tree, "usr/lib"), { recursive: true });
  cpSync(home, join(tree, HOME), { recursive: true });
  addDebian(tree, version, architecture, maintainer);
  await run(
    "dpkg-deb",
    "--root-owner-group",
    "-Zxz",
    "--build",
    tree,
    join(output, `${NAME}_${version}_${DEBIAN[architecture]}.deb`),
  );
}

async function addSbomAndSourceMaps(version) {
  copyFileSync(join(root, SBOM), join(output, `${NAME}-${version}.cdx.json`));
  const archive = join(output, `${NAME}-${version}-source-maps.tar.gz`);
  await run("tar", "--owner=0", "--group=0", "-czf", archive, "-C", root, "dist/source-maps");
}

async function make(progress, tarballOnly) {
  if (tarballOnly && !(process.arch in DEBIAN)) throw new Error(`There is no tarball for ${process.arch}.`);
  const maintainer = maintainerOf(process.env);
  if (maintainer === undefined && !tarballOnly)
    progress.note("The .deb has no maintainer's address. To add yours, set DEBEMAIL");
  // Other users than the one who unpacks the files must be able to run them.
  process.umask(0o022);
  await build(progress);
  const work = mkdtempSync(join(tmpdir(), "hypercore-package-"));
  try {
    const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
    const version = packageVersion(root, manifest.version, (text) => progress.note(text));
    rmSync(output, { recursive: true, force: true });
    mkdirSync(output);
    const packDirectory = tarballOnly ? work : output;
    await run("npm", "pack", "--ignore-scripts", "--silent", "--pack-destination", packDirectory);
    for (const architecture of tarballOnly ? [process.arch] : Object.keys(DEBIAN)) {
      const step = progress.step(`Packing ${version} for ${architecture}`);
      const name = `${NAME}-${version}-linux-${architecture}`;
      await makeTree(join(work, name), join(packDirectory, `${NAME}-${manifest.version}.tgz`), architecture, work);
      await run("tar", "--owner=0", "--group=0", "-czf", join(output, `${name}.tar.gz`), "-C", work, name);
      if (!tarballOnly) await makeDebian(join(work, name), version, architecture, maintainer ?? NAME);
      step.done();
    }
    if (!tarballOnly) await addSbomAndSourceMaps(manifest.version);
    const sumOf = (file) =>
      createHash("sha256")
        .update(readFileSync(join(output, file)))
        .digest("hex");
    const sums = readdirSync(output).map((file) => `${sumOf(file)}  ${file}\n`);
    writeFileSync(join(output, "SHA256SUMS"), sums.join(""));
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}

try {
  const { values } = parseArgs({ options: { tarball: { type: "boolean", default: false } } });
  if (!(await setup({ onlyPackages: true }))) process.exit(1);
  await make(createProgress(), values.tarball);
  for (const file of readdirSync(output)) console.log(join("packages", file));
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
