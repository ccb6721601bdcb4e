/** Provides the program for the clients: it packs this copy of it for an upload, or checks a tarball at a URL. */
import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { gunzip, gzip } from "node:zlib";
import { nodeJsFor } from "./node-js.js";
import { packProgram } from "../../runtime/program-archive.js";
import { projectRoot } from "../../runtime/project-root.js";
import { errorMessage } from "../../runtime/error-message.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import type { Download } from "./record.js";

/** The program for one CPU architecture. */
export type Tarball = Upload | Download;

export interface Upload {
  architecture: string;
  /** The checksum of the uncompressed archive. */
  sha256: string;
  /** The archive is compressed only if a client lacks it. */
  compressed(): Promise<{ bytes: Buffer; sha256: string }>;
}

const DOWNLOAD_TIMEOUT_MS = 300_000;
/** Only a release that has `hypercore controller` has this file. */
const CONTROLLER_JOB_FILE = "nomad/jobs/controller.nomad.hcl\0";

const sha256Of = (bytes: Uint8Array) => createHash("sha256").update(bytes).digest("hex");

/** The same program gives the same checksum on every workstation, so a second run restarts nothing. */
export async function packUpload(architecture: string, note: (text: string) => void): Promise<Upload> {
  const root = projectRoot();
  const archive = packProgram(root, await nodeJsFor(architecture === "amd64" ? "x64" : "arm64", root, note));
  const compress = async () => {
    const bytes = await promisify(gzip)(archive, { level: 1 });
    return { bytes, sha256: sha256Of(bytes) };
  };
  let compressed: ReturnType<Upload["compressed"]> | undefined;
  return {
    architecture,
    sha256: sha256Of(archive),
    compressed: () => (compressed ??= compress()),
  };
}

/** Pairs the values of --url and --sha256. Without checksums, it downloads the tarballs to compute them. */
export async function resolveDownloads(urls: readonly string[], checksums: readonly string[]): Promise<Download[]> {
  if (checksums.length > 0 && checksums.length !== urls.length)
    throw new UsageError("Give one --sha256 for each --url, in the same order.");
  if (checksums.some((checksum) => !/^[\da-f]{64}$/i.test(checksum)))
    throw new UsageError("--sha256 must be 64 hex digits, as in the file SHA256SUMS.");
  const tarballs: Download[] = [];
  for (const [index, url] of urls.entries()) {
    if (!/^([a-z\d]+::)?[a-z\d]+:\/\/\S+$/i.test(url))
      throw new UsageError("--url must be a URL, such as https://HOST/FILE.");
    if (/\/\/[^/]*@|[?&][^=]*(secret|token|sig|key)[^=]*=/i.test(url))
      throw new UsageError("--url cannot have a password or a signature, because every reader of the job sees it.");
    const architecture = /(arm64|aarch64)[^/]*$/.test(url) ? "arm64" : "amd64";
    if (tarballs.some((other) => other.architecture === architecture))
      throw new UsageError(`Two --url are for ${architecture}. The name of the file for Arm must contain arm64.`);
    tarballs.push({ architecture, url, sha256: checksums[index]?.toLowerCase() ?? (await checksumAt(url)) });
  }
  return tarballs;
}

async function checksumAt(url: string): Promise<string> {
  let tarball: Uint8Array;
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(DOWNLOAD_TIMEOUT_MS) });
    if (!response.ok) throw new Error(`the server answered ${response.status}`);
    tarball = new Uint8Array(await response.arrayBuffer());
  } catch (error) {
    const reason = errorMessage((error as Error).cause ?? error);
    throw new CommandError(
      "download",
      `Cannot download ${url}: ${reason}.\nIf only the clients reach it, add --sha256.`,
    );
  }
  const archive = await promisify(gunzip)(tarball).catch(() => undefined);
  if (archive?.includes(CONTROLLER_JOB_FILE) === true) return sha256Of(tarball);
  throw new CommandError(
    "download",
    `${url} is not a tarball of this version. \`npm run package -- --tarball\` makes one in a checkout.`,
  );
}
