// Lists the third-party packages in the bundles twice: as a CycloneDX SBOM for scanners, and with their licence texts.
// package.json has no runtime dependencies, so `npm sbom` and `npm audit --omit=dev` see nothing of what is shipped.
// `node scripts/sbom.mjs DIRECTORY` adds the running Node.js to the SBOM of the package that is installed there.
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./children.mjs";

export const SBOM = "dist/program/sbom.cdx.json";
export const LICENCES = "dist/program/LICENCES.txt";

const readJson = (path) => JSON.parse(readFileSync(path, "utf8"));
const writeJson = (path, value) => writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);

/** The SBOM has no timestamp or serial number, so that the same sources give the same package. */
export function writeSbomAndLicences(metafiles) {
  const packages = bundledPackages(metafiles);
  writeJson(join(root, SBOM), {
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: { component: npmComponent("application", readJson(join(root, "package.json"))) },
    components: packages.map((bundled) => npmComponent("library", bundled)),
  });
  writeFileSync(join(root, LICENCES), licenceList(packages));
}

/** The .deb, the tarball and the image ship Node.js too. `directory` is the root of the unpacked npm package. */
export function addNodeToSbom(directory, version) {
  const sbom = readJson(join(directory, SBOM));
  sbom.components.push({
    type: "platform",
    name: "node",
    version,
    licenses: [{ expression: "MIT" }],
    purl: `pkg:generic/node@${version}`,
    cpe: `cpe:2.3:a:nodejs:node.js:${version}:*:*:*:*:*:*:*`,
  });
  writeJson(join(directory, SBOM), sbom);
}

/** Returns each version of a package once. Files that tree shaking has removed entirely do not count. */
function bundledPackages(metafiles) {
  const directories = metafiles
    .flatMap(({ outputs }) => Object.values(outputs))
    .flatMap(({ inputs }) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .flatMap(([file]) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? []);
  const packages = new Map();
  for (const directory of new Set(directories)) {
    const { name, version, license } = readJson(join(root, directory, "package.json"));
    if (typeof license !== "string") throw new Error(`${directory}/package.json names no licence`);
    packages.set(`${name} ${version}`, { name, version, license, directory: join(root, directory) });
  }
  return [...packages].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, bundled]) => bundled);
}

function npmComponent(type, { name, version, license }) {
  const purl = `pkg:npm/${name.replace("@", "%40")}@${version}`;
  return { type, name, version, licenses: [{ expression: license }], purl };
}

/** Each text stands once, because a dozen packages have the same 11 kB of the Apache licence. */
function licenceList(packages) {
  const texts = packages.map(licenceText);
  const entries = packages.map(({ name, version, license }, index) => {
    const first = texts.indexOf(texts[index]);
    const isRepeated = first < index && texts[index] !== "";
    const text = isRepeated ? `The same text as for ${packages[first].name} ${packages[first].version}.` : texts[index];
    return `${name} ${version} (${license})\n\n${text}\n`;
  });
  return entries.join("\n\n");
}

function licenceText({ directory }) {
  const file = readdirSync(directory).find((entry) => /^licen[cs]e/i.test(entry));
  return file === undefined ? "" : readFileSync(join(directory, file), "utf8").trim();
}

if (process.argv[1] === import.meta.filename) addNodeToSbom(process.argv[2], process.versions.node);
