/**
 * Takes the module out of the bundle.tar.gz that `opa build` writes (a POSIX ustar archive). Files are unpacked where
 * they are read, so that Consul, jobs and decisions have the module itself, which earlier releases can run too.
 */
import { basename } from "node:path";
import { gunzipSync } from "node:zlib";
import { SettingsError } from "../../base/node/setting-text.js";
import { WASM_LIMITS } from "./wasm-module.js";

const GZIP_MAGIC = Buffer.from([0x1f, 0x8b]);
/** A bundle also has the Rego sources. */
const MAX_UNPACKED_BYTES = 4 * WASM_LIMITS.moduleBytes;
const BLOCK_BYTES = 512;
const HEADER_FIELDS = { name: [0, 100], size: [124, 136] } as const;

/** Returns the module of a bundle, and any other bytes unchanged. Throws SettingsError, which names `source`. */
export function unpackIfBundle(bytes: Uint8Array, source: string): Uint8Array {
  if (!GZIP_MAGIC.equals(bytes.subarray(0, GZIP_MAGIC.length))) return bytes;
  let files: Map<string, Buffer>;
  try {
    files = readTar(gunzipSync(bytes, { maxOutputLength: MAX_UNPACKED_BYTES }));
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (code === "ERR_BUFFER_TOO_LARGE")
      throw new SettingsError(source, `unpacks to more than ${MAX_UNPACKED_BYTES / 2 ** 20} MiB`);
    throw new SettingsError(source, `cannot be unpacked: ${message}`);
  }
  const module = files.get("policy.wasm");
  if (module === undefined)
    throw new SettingsError(source, "has no policy.wasm. Build it with `opa build -t wasm -e ibrl/verdicts`");
  if ((files.get("data.json")?.toString().trim() ?? "{}") !== "{}")
    throw new SettingsError(
      source,
      "has values in data.json, which a module does not get. Put them into the Rego file",
    );
  return module;
}

/** A module contains no name, so it is named after its file. */
export function moduleNameOf(path: string): string {
  return basename(path).replace(/\.(wasm|tar\.gz)$/, "");
}

function readTar(archive: Buffer): Map<string, Buffer> {
  const files = new Map<string, Buffer>();
  let rest = archive;
  while (rest.length >= BLOCK_BYTES && rest[0] !== 0) {
    const [name = ""] = rest.toString("utf8", ...HEADER_FIELDS.name).split("\0");
    const sizeBytes = Number.parseInt(rest.toString("latin1", ...HEADER_FIELDS.size), 8);
    if (!(sizeBytes >= 0 && BLOCK_BYTES + sizeBytes <= rest.length))
      throw new Error("it is not a complete tar archive");
    files.set(name.replace(/^\.?\//, ""), rest.subarray(BLOCK_BYTES, BLOCK_BYTES + sizeBytes));
    rest = rest.subarray(BLOCK_BYTES * (1 + Math.ceil(sizeBytes / BLOCK_BYTES)));
  }
  return files;
}
