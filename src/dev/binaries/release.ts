/**
 * Downloads Consul or Nomad from HashiCorp's release archives. Only archives whose checksum is listed here are
 * accepted.
 */
import { createHash } from "node:crypto";
import { writeFile } from "node:fs/promises";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { urlToHttpOptions } from "node:url";
import { unzipSync } from "fflate";
import { sendRequest } from "../../agents/http.js";
import { request } from "../../base/node/node-http.js";
import { connectionPool, proxyFromEnv, routeThrough } from "../../agents/proxy.js";
import { childController } from "../../runtime/child-signal.js";
import type { ProgressStep } from "../progress.js";
import { addToCache } from "./cache.js";
import { type BinaryName, type Program, DISPLAY_NAMES, type BinaryRequest } from "./program.js";

export interface Releases {
  url: string;
  /** Each program's version and checksums. `sha256` is keyed by platform, as spelled in the archive's name. */
  archives: Readonly<Record<BinaryName, { version: string; sha256: Readonly<Record<string, string>> }>>;
}

/** The last versions whose checksums HashiCorp's Homebrew tap listed while they were open-source. */
export const RELEASES: Releases = {
  url: "https://releases.hashicorp.com",
  archives: {
    consul: {
      version: "1.16.1",
      sha256: {
        linux_amd64: "1d48942fa9f1d0df3f56a1622c7a46e9b85924ed9976338912101bb5519aadf1",
        linux_arm64: "b949438fddc180825fe8917dd58ed80282b2ed4eea7c9f421ccec0c23cf77507",
        darwin_amd64: "04ce7f6818e5c5b6ab9494502a2ad2aec68ac8f097b713bbd220a245620c030f",
        darwin_arm64: "5e7a2f449750d779cc850042b384124a3df352ed268eab6f96325025f8768c42",
      },
    },
    nomad: {
      version: "1.6.1",
      sha256: {
        linux_amd64: "e4c01c51c393b266aee4ff184dd97704ae3d838c233a6189425a9f1c31a55f4f",
        linux_arm64: "67b2b2b62cee102f7436391588f67440d44737b75c3d29dfebec94948928374d",
        darwin_amd64: "9871973c76b29af7115b6fc3f103cc968aa0680cbe3aceffa4ca3af258c5b2ac",
        darwin_arm64: "f44a8111d542ea9e928e2efbcc11c416ed08a86ced48df3067ff73d56d120cb4",
      },
    },
  },
};

const DOWNLOAD_TIMEOUT_MS = 20 * 60_000;
/** Behind a firewall that drops packets, the kernel would try to connect for minutes. */
const RESPONSE_TIMEOUT_MS = 10_000;
const MAX_REDIRECTS = 5;

export async function fromRelease(wanted: BinaryRequest, { url, archives }: Releases): Promise<Program | null> {
  const { name, pinned, exactly } = wanted;
  const { version, sha256 } = archives[name];
  const system = `${process.platform}_${process.arch === "x64" ? "amd64" : process.arch}`;
  const sum = sha256[system];
  if (sum === undefined || (exactly && version !== pinned)) return null;
  return addToCache(
    wanted,
    `Downloading ${DISPLAY_NAMES[name]} ${version} from ${new URL(url).host}`,
    "about 40 MB",
    async (folder, step) => {
      const archive = await download(
        new URL(`${url}/${name}/${version}/${name}_${version}_${system}.zip`),
        step,
        wanted,
      );
      const found = createHash("sha256").update(archive).digest("hex");
      if (found !== sum) throw new Error(`the archive has the SHA-256 ${found}, not ${sum}`);
      const program = join(folder, name);
      await writeFile(program, unzipSync(archive, { filter: (file) => file.name === name })[name] ?? "", {
        mode: 0o755,
      });
      return program;
    },
  );
}

/** The built-in `fetch` is not used, because it ignores HTTPS_PROXY. */
async function download(url: URL, step: ProgressStep, wanted: BinaryRequest, redirects = 0): Promise<Buffer> {
  const { env, progress, signal } = wanted;
  const secure = url.protocol === "https:";
  const port = Number(url.port || (secure ? 443 : 80));
  const proxy = proxyFromEnv(env, { secure, host: url.hostname, port }, (problem) => progress.note(problem));
  const agent = connectionPool({ secure, proxy });
  const create = () => request(routeThrough(proxy, url.origin, { ...urlToHttpOptions(url), agent, headers: {} }));
  const ending = childController(signal);
  const silenceError = new Error(`${url.host} did not respond within ${RESPONSE_TIMEOUT_MS / 1000} s`);
  const timer = setTimeout(() => ending.abort(silenceError), RESPONSE_TIMEOUT_MS);
  try {
    return await sendRequest(create, { timeoutMs: DOWNLOAD_TIMEOUT_MS, signal: ending.signal }, (response) => {
      clearTimeout(timer);
      const { statusCode, headers } = response;
      if (statusCode === 200) return readWithProgress(response, step);
      if (headers.location === undefined || redirects === MAX_REDIRECTS)
        throw new Error(`${url.href} answers ${statusCode}`);
      return download(new URL(headers.location, url), step, wanted, redirects + 1);
    });
  } catch (error) {
    throw ending.signal.reason === silenceError ? silenceError : error;
  } finally {
    clearTimeout(timer);
    ending.abort();
    agent.destroy();
  }
}

async function readWithProgress(response: IncomingMessage, step: ProgressStep): Promise<Buffer> {
  const total = Number(response.headers["content-length"]);
  const chunks: Buffer[] = [];
  let received = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    received += chunk.length;
    step.update(`${Math.round(received / 1e6)}${total > 0 ? ` of ${Math.round(total / 1e6)}` : ""} MB`);
  }
  return Buffer.concat(chunks);
}
