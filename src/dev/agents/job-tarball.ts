/** Makes and serves the tarball that the sidecar's Nomad job downloads in a local cluster. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { copyFile, cp, mkdtemp, readFile, rm } from "node:fs/promises";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { createServer } from "../../agents/node-http.js";
import { execute } from "../binaries/program.js";

const NAME = "hypercore-ibrl-local";
const PARTS = ["package.json", "oclif.manifest.json", "bin", "dist/program", "dist/page", "dist/proto", "nomad"];

/**
 * Packs a built project in the layout of `npm run package`, below the directory `scratch`. The tarball contains the
 * running Node.js, so that nothing is downloaded.
 */
export async function packTarball(project: string, scratch: string): Promise<Buffer> {
  const work = await mkdtemp(join(scratch, "tarball-"));
  try {
    for (const part of PARTS) await cp(join(project, part), join(work, NAME, part), { recursive: true });
    await copyFile(process.execPath, join(work, NAME, "bin/node"));
    await execute("tar", ["--mode=a+rX", "--use-compress-program=gzip -1", "-cf", "packed", NAME], { cwd: work });
    return await readFile(join(work, "packed"));
  } finally {
    await rm(work, { recursive: true, force: true });
  }
}

/** Serves the tarball on loopback until the signal aborts. Returns the job's variables that name it. */
export async function serveTarball(tarball: Buffer, signal: AbortSignal): Promise<Record<string, string>> {
  const server = createServer((_, response) => response.end(tarball));
  await once(server.listen({ host: "127.0.0.1", port: 0, signal }).unref(), "listening", { signal });
  const prefix = process.arch === "arm64" ? "arm64_" : "";
  return {
    [`${prefix}tarball_url`]: `http://127.0.0.1:${(server.address() as AddressInfo).port}/${NAME}.tar.gz`,
    [`${prefix}tarball_sha256`]: createHash("sha256").update(tarball).digest("hex"),
  };
}
