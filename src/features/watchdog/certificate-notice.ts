/** Tells that the certificates of an install are about to expire. */
import { MAX_SMALL_FILE_BYTES, readFileUpTo } from "../../agents/read-file.js";
import { firstNamesOf, type SignedNotice } from "../../beacon/records/codecs/watchdog-codec.js";
import { SettingsError } from "../../runtime/settings/setting-values.js";
import { type StoredCertificate, storedCertificates } from "./stored-certificates.js";

/**
 * Returns none outside the job of `hypercore install`, where the host's own tools renew the files. One read is enough,
 * because an install that replaces a file restarts the sidecars.
 */
export function readInstalledCertificates(env: NodeJS.ProcessEnv): StoredCertificate[] {
  if (!env["NOMAD_META_install_id"]) return [];
  return storedCertificates((variable) => {
    const path = env[variable];
    try {
      return path ? readFileUpTo(path, MAX_SMALL_FILE_BYTES, variable).toString() : undefined;
    } catch (error) {
      // The part that needs the file reports why it is unreadable.
      if (error instanceof SettingsError) return undefined;
      throw error;
    }
  });
}

/** Takes the certificates in the order of their expiry. */
export function certificateNotice(certificates: readonly StoredCertificate[], nowMs: number): SignedNotice | undefined {
  const due = certificates.filter(({ warnsAtMs }) => warnsAtMs <= nowMs);
  const [first] = due;
  if (first === undefined) return undefined;
  return {
    kind: "certificate-expiring",
    ...firstNamesOf(due.map(({ name }) => `the ${name}`)),
    sinceMs: first.expiresAtMs,
    reason: due.map(({ flags }) => flags).join(" "),
  };
}
