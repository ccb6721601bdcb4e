/** Tells that the certificates of an install are about to expire. */
import { MAX_SMALL_FILE_BYTES, readFileUpTo } from "../../base/node/read-file.js";
import { firstNamesOf, type SignedNotice } from "../../beacon/records/codecs/watchdog-codec.js";
import { SettingsError } from "../../runtime/settings/setting-values.js";
import { type StoredCertificate, storedCertificates } from "./stored-certificates.js";

export type ExpiringCertificate = Omit<StoredCertificate, "variable">;

/**
 * Returns undefined outside the job of `hypercore install`, where the host's own tools renew the files. One read is
 * enough, because an install that replaces a file restarts the sidecars.
 */
export function readInstalledFile(env: NodeJS.ProcessEnv, variable: string): string | undefined {
  const path = env[variable];
  if (!env["NOMAD_META_install_id"] || !path) return undefined;
  try {
    return readFileUpTo(path, MAX_SMALL_FILE_BYTES, variable).toString();
  } catch (error) {
    // The part that needs the file reports why it is unreadable.
    if (error instanceof SettingsError) return undefined;
    throw error;
  }
}

export function readInstalledCertificates(env: NodeJS.ProcessEnv): ExpiringCertificate[] {
  return storedCertificates((variable) => readInstalledFile(env, variable));
}

export function certificateNotice(
  certificates: readonly ExpiringCertificate[],
  nowMs: number,
): SignedNotice | undefined {
  const due = certificates.filter(({ warnsAtMs }) => warnsAtMs <= nowMs).sort((a, b) => a.expiresAtMs - b.expiresAtMs);
  const [first] = due;
  if (first === undefined) return undefined;
  return {
    kind: "certificate-expiring",
    ...firstNamesOf(due.map(({ name }) => `the ${name}`)),
    sinceMs: first.expiresAtMs,
    reason: due.flatMap(({ flags }) => flags || []).join(" "),
  };
}
