/** Reads the PEM certificates and keys that settings name. Errors name the setting, the file and the problem. */
import type { X509Certificate as Certificate } from "node:crypto";
import { statSync } from "node:fs";
import { readFileUpTo, MAX_SMALL_FILE_BYTES } from "./read-file.js";
import { SettingsError } from "./setting-text.js";

/**
 * Returns the whole file, after validating its first certificate or key. OpenSSL would silently skip a CA certificate
 * that it cannot parse, and then trust no server. Throws SettingsError.
 */
export function readPemFile(where: string, path: string, kind: "certificate" | "private key"): Buffer {
  // node:crypto is loaded on first use because most commands need no TLS.
  const { X509Certificate, createPrivateKey } = process.getBuiltinModule("node:crypto");
  const content = readFileUpTo(path, MAX_SMALL_FILE_BYTES, where);
  const isEncrypted = kind === "private key" && content.includes("ENCRYPTED");
  const problem = isEncrypted ? "has a passphrase. Name a file of this key without one" : `has no valid ${kind} in PEM`;
  const parse = () => (kind === "certificate" ? new X509Certificate(content.toString()) : createPrivateKey(content));
  rethrowAsSettingsError(where, `${path} ${problem}`, parse);
  return content;
}

export function certificatesIn(text: string): string[] {
  return text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
}

/** Leaves out the certificates that cannot be parsed. */
export function parseCertificates(text: string): Certificate[] {
  const { X509Certificate } = process.getBuiltinModule("node:crypto");
  return certificatesIn(text).flatMap((pem) => {
    try {
      return new X509Certificate(pem);
    } catch {
      return [];
    }
  });
}

/**
 * Returns a string that changes whenever one of the files, or the target of a symlink, changes. Never throws, because
 * reading the files reports the error.
 */
export function statFingerprint(paths: readonly string[]): string {
  return paths
    .map((path) => {
      try {
        const { ino, size, mtimeNs } = statSync(path, { bigint: true });
        return `${ino}:${size}:${mtimeNs}`;
      } catch (error) {
        return (error as NodeJS.ErrnoException).code ?? "unknown error";
      }
    })
    .join(" ");
}

export function rethrowAsSettingsError<T>(where: string, problem: string, attempt: () => T): T {
  try {
    return attempt();
  } catch (cause) {
    throw new SettingsError(where, `${problem} (${(cause as NodeJS.ErrnoException).code ?? "unknown error"})`, {
      cause,
    });
  }
}
