/**
 * Takes the module out of the bundle.tar.gz that `opa build` writes (a POSIX ustar archive). Files are unpacked where
 * they are read, so that Consul, jobs and decisions have the module itself.
 */
import { basename } from "node:path";
import { gunzipSync } from "node:zlib";
import { parseTar } from "nanotar";
import { SettingsError } from "../../base/node/setting-text.js";
import { WASM_LIMITS } from "./wasm-module.js";

const GZIP_MAGIC = Buffer.from([0x1f, 0x8b]);
/** A bundle also has the Rego sources. */
const MAX_UNPACKED_BYTES = 4 * WASM_LIMITS.moduleBytes;

/** Returns the module of a bundle, and any other bytes unchanged. Throws SettingsError, which names `source`. */
export function unpackIfBundle(bytes: Uint8Array, source: string): Uint8Array {
  if (!GZIP_MAGIC.equals(bytes.subarray(0, GZIP_MAGIC.length))) return bytes;
  let files: Map<string, Buffer>;
  try {
    files = readTar(gunzipSync(bytes, { maxOutputLength: MAX_UNPACKED_BYTES }));
  } catch (error) {
    const { code, name, message } = error as NodeJS.ErrnoException;
    if (code === "ERR_BUFFER_TOO_LARGE")
      throw new SettingsError(source, `unpacks to more than ${MAX_UNPACKED_BYTES / 2 ** 20} MiB`);
    const problem = name === "RangeError" ? "it is not a complete tar archive" : message;
    throw new SettingsError(source, `cannot be unpacked: ${problem}`);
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
  // The bytes are copied, because the parser ignores a Buffer's offset in its pool.
  const files = parseTar(new Uint8Array(archive));
  return new Map(files.map(({ name, data }) => [name.replace(/^\.?\//, ""), Buffer.from(data ?? [])]));
}
