/** Builds the TLS options for a local agent from the certificate files in the settings. */
import { readFileSync, readdirSync, statSync } from "node:fs";
import type { AgentOptions } from "node:https";
import { isIP } from "node:net";
import { join } from "node:path";
import { checkServerIdentity, createSecureContext, rootCertificates } from "node:tls";
import { readPemFile, rethrowAsSettingsError } from "../base/node/pem.js";
import type { AgentTls } from "./settings.js";
import { SettingsError } from "../base/node/setting-text.js";

/** Throws SettingsError, which names the variable whose file cannot be used. */
export function tlsOptions(
  { verify, caFile, caPath, certFile, keyFile, serverName, alsoTrusted = [] }: AgentTls,
  prefix: string,
): AgentOptions {
  // The CA file takes precedence over the CA directory, and that over the system's CAs, as in the `consul` and `nomad`
  // commands (go-rootcerts).
  const ca =
    caFile !== null
      ? [readPemFile(`${prefix}_CACERT`, caFile, "certificate")]
      : caPath !== null
        ? readCaDirectory(`${prefix}_CAPATH`, caPath)
        : [...rootCertificates, ...readSystemCaBundle(), ...alsoTrusted.flatMap(findCertificates)];
  const pair =
    certFile === null || keyFile === null
      ? {}
      : {
          cert: readPemFile(`${prefix}_CLIENT_CERT`, certFile, "certificate"),
          key: readPemFile(`${prefix}_CLIENT_KEY`, keyFile, "private key"),
        };
  return {
    rejectUnauthorized: verify,
    // All connections share one TLS context, so that the certificates are not parsed again for each connection.
    secureContext: rethrowAsSettingsError(`${prefix}_CLIENT_KEY`, `${keyFile} is not the PEM key of ${certFile}`, () =>
      createSecureContext({ ca, ...pair }),
    ),
    // RFC 6066 forbids IP addresses in SNI. The certificate is still checked against such an address.
    ...(serverName !== null && {
      servername: isIP(serverName) ? "" : serverName,
      checkServerIdentity: (_, peer) => checkServerIdentity(serverName, peer),
    }),
  };
}

/** Reads a CA directory recursively. Every file must be a certificate, as the `consul` and `nomad` commands require. */
function readCaDirectory(variable: string, directory: string): Buffer[] {
  const names = rethrowAsSettingsError(variable, `cannot read the folder ${directory}`, () =>
    readdirSync(directory, { recursive: true, encoding: "utf8" }).sort(),
  );
  const files = names
    .map((name) => join(directory, name))
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true);
  if (files.length === 0) throw new SettingsError(variable, `${directory} contains no file`);
  return files.map((path) => readPemFile(variable, path, "certificate"));
}

/**
 * Reads the certificates in a file or directory. Files that are not certificates are ignored, as in Go and Node.js,
 * because the path comes from a variable such as SSL_CERT_DIR that other programs use too.
 */
function findCertificates(path: string): string[] {
  try {
    if (statSync(path).isDirectory())
      return readdirSync(path, { withFileTypes: true }).flatMap((entry) =>
        entry.isDirectory() ? [] : findCertificates(join(path, entry.name)),
      );
    const text = readFileSync(path, "utf8");
    return text.includes("-----BEGIN CERTIFICATE-----") ? [text] : [];
  } catch {
    return [];
  }
}

/**
 * Go looks for the system's CAs in these files (crypto/x509/root_linux.go). Node.js by itself uses only its built-in
 * list.
 */
const SYSTEM_CA_BUNDLE_PATHS = [
  "/etc/ssl/certs/ca-certificates.crt",
  "/etc/pki/tls/certs/ca-bundle.crt",
  "/etc/ssl/ca-bundle.pem",
  "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
  "/etc/ssl/cert.pem",
];

function readSystemCaBundle(): string[] {
  return SYSTEM_CA_BUNDLE_PATHS.map(findCertificates).find((found) => found.length > 0) ?? [];
}
