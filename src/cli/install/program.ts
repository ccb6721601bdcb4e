/** Provides the program for the clients: it packs this copy of it for an upload, or checks a tarball at a URL. */
import { parseTar } from "nanotar";
import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { gunzip, gzip } from "node:zlib";
import * as json from "../../base/json/json-fields.js";
import { fetchNodeJs, localNodeJs } from "./node-js.js";
import { type NodeJs, packProgram } from "../../runtime/program-archive.js";
import { projectRoot } from "../../runtime/project-root.js";
import { errorMessage } from "../../runtime/error-message.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import type { Download } from "./record.js";

/** The program for one CPU architecture. */
export type Tarball = Omit<Upload, "compressed"> | Download;

export interface Upload {
  architecture: string;
  /** The checksum of the uncompressed archive. */
  sha256: string;
  /** True if the archive has this machine's Node.js, because the download has failed. */
  isFallback?: boolean;
  /** The archive is compressed only if a client lacks it. */
  compressed(): Promise<{ bytes: Buffer; sha256: string }>;
}

const DOWNLOAD_TIMEOUT_MS = 300_000;
/** `npm run package` names a tarball like hypercore-ibrl-0.8.0+1808-linux-x64.tar.gz. */
const RELEASE_IN_NAME = /\/hypercore-ibrl-(\d+\.\d+\.\d+)(?:\+|%2B|-linux)[^/]*$/i;

const sha256Of = (bytes: Uint8Array) => createHash("sha256").update(bytes).digest("hex");

const nodeArchitecture = (architecture: string) => (architecture === "amd64" ? "x64" : "arm64");

/** Packs the program for each architecture whose Node.js this machine has, and names the other architectures. */
export async function packWithoutDownload(architectures: Iterable<string>, note: (text: string) => void) {
  const packed: Upload[] = [];
  const missing: string[] = [];
  for (const architecture of architectures) {
    const nodeJs = await localNodeJs(nodeArchitecture(architecture), projectRoot());
    if (nodeJs === undefined) missing.push(architecture);
    else packed.push(packUpload(architecture, nodeJs, note));
  }
  return { packed, missing };
}

export async function downloadAndPack(architecture: string, note: (text: string) => void): Promise<Upload> {
  const { isFallback, ...nodeJs } = await fetchNodeJs(nodeArchitecture(architecture), note);
  return { ...packUpload(architecture, nodeJs, note), isFallback };
}

/** The same program and Node.js give the same checksum on every workstation, so a second run restarts nothing. */
function packUpload(architecture: string, nodeJs: NodeJs, note: (text: string) => void): Upload {
  note(`Packing the program for ${architecture}`);
  const archive = packProgram(projectRoot(), nodeJs);
  const compress = async () => {
    const bytes = await promisify(gzip)(archive, { level: 6 });
    return { bytes, sha256: sha256Of(bytes) };
  };
  let compressed: ReturnType<Upload["compressed"]> | undefined;
  return {
    architecture,
    sha256: sha256Of(archive),
    compressed: () => (compressed ??= compress()),
  };
}

/**
 * Pairs the values of --url and --sha256. Without checksums, the function downloads each tarball and reads its release.
 * With checksums, the release is that of the same tarball in `stored`, or that in the file's name, or else `release`.
 */
export async function resolveDownloads(
  urls: readonly string[],
  checksums: readonly string[],
  { release, stored }: { release: string; stored: readonly Download[] },
): Promise<Download[]> {
  if (checksums.length > 0 && checksums.length !== urls.length)
    throw new UsageError("Pass one --sha256 for each --url, in the same order.");
  if (checksums.some((checksum) => !/^[\da-f]{64}$/i.test(checksum)))
    throw new UsageError("--sha256 must be 64 hex digits, as in the file SHA256SUMS.");
  const tarballs: Download[] = [];
  for (const [index, url] of urls.entries()) {
    checkUrl(url, checksums.length > 0);
    const architecture = /(arm64|aarch64)[^/]*$/.test(url) ? "arm64" : "amd64";
    if (tarballs.some((other) => other.architecture === architecture))
      throw new UsageError(
        `Two --url values are for ${architecture}. The file name of the Arm tarball must contain arm64.`,
      );
    const sha256 = checksums[index]?.toLowerCase();
    const known = stored.find((one) => one.sha256 === sha256)?.release ?? RELEASE_IN_NAME.exec(url)?.[1];
    const content = sha256 === undefined ? await inspectTarball(url) : { sha256, release: known ?? release };
    tarballs.push({ architecture, url, ...content });
  }
  return tarballs;
}

function checkUrl(url: string, hasChecksum: boolean): void {
  if (!/^([a-z\d]+::)?[a-z\d]+:\/\/\S+$/i.test(url))
    throw new UsageError("--url must be a URL, such as https://HOST/FILE.");
  if (/\/\/[^/]*@|[?&][^=]*(secret|token|sig|key)[^=]*=/i.test(url))
    throw new UsageError(
      "--url must not contain a password or a signature, because anyone who can read the job can see the URL.",
    );
  // A longer path can be s3://HOST/BUCKET/FILE, which Nomad reads.
  const [, name, path] = /^s3:\/\/([^/]+)\/([^/]+)$/i.exec(url) ?? [];
  if (name !== undefined && !name.includes(".amazonaws.com")) {
    // Nomad cannot find a bucket with dots in a host name.
    const bucket = name.includes(".") ? `s3-REGION.amazonaws.com/${name}` : `${name}.s3.REGION.amazonaws.com`;
    throw new UsageError(
      `Nomad cannot download s3://BUCKET/FILE. Use --url s3::https://${bucket}/${path} with --sha256.`,
    );
  }
  if (!hasChecksum && !/^https?:\/\//i.test(url))
    throw new CommandError("download", `This command cannot download ${url} to compute its checksum, so add --sha256.`);
}

async function inspectTarball(url: string): Promise<Pick<Download, "sha256" | "release">> {
  let tarball: Uint8Array;
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(DOWNLOAD_TIMEOUT_MS) });
    if (!response.ok) throw new Error(`the server answered ${response.status}`);
    tarball = new Uint8Array(await response.arrayBuffer());
  } catch (error) {
    const reason = errorMessage((error as Error).cause ?? error);
    throw new CommandError(
      "download",
      `Cannot download ${url}: ${reason}.\nIf the URL is reachable only from the clients, add --sha256.`,
    );
  }
  const release = await releaseIn(tarball).catch(() => undefined);
  if (release !== undefined) return { sha256: sha256Of(tarball), release };
  throw new CommandError(
    "download",
    `${url} is not a tarball of this version. To build one, run \`npm run package -- --tarball\` in a source checkout.`,
  );
}

async function releaseIn(tarball: Uint8Array): Promise<string | undefined> {
  // parseTar() reads the whole underlying buffer, which a small Buffer shares with others.
  const archive = new Uint8Array(await promisify(gunzip)(tarball));
  const [manifest] = parseTar(archive, { filter: ({ name }) => /^hypercore-ibrl[^/]*\/package\.json$/.test(name) });
  return json.parse(manifest?.data, json.property("version", json.text));
}
