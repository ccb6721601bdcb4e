/** Makes and serves the tarball that the sidecar's Nomad job downloads in a local cluster. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import { createServer } from "../../base/node/node-http.js";
import { packProgram, runningNodeJs } from "../../runtime/program-archive.js";

const NAME = "hypercore-ibrl-local";

/** Packs a built project with the running Node.js, so that nothing is downloaded. */
export async function packTarball(project: string): Promise<Buffer> {
  return promisify(gzip)(packProgram(project, runningNodeJs()), { level: 1 });
}

/** Serves the tarball on loopback until the signal aborts. */
export async function serveTarball(tarball: Buffer, signal: AbortSignal): Promise<{ url: string; sha256: string }> {
  const server = createServer((_, response) => response.end(tarball));
  await once(server.listen({ host: "127.0.0.1", port: 0, signal }).unref(), "listening", { signal });
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/${NAME}.tar.gz`,
    sha256: createHash("sha256").update(tarball).digest("hex"),
  };
}
