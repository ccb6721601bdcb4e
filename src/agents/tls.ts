/**
 * TLS to a local agent, from the certificate files that the settings name. They are read once: new ones need a restart.
 */
import { readFileSync, readdirSync, statSync } from "node:fs";
import type { AgentOptions } from "node:https";
import { isIP } from "node:net";
import { join } from "node:path";
import { checkServerIdentity, createSecureContext, rootCertificates } from "node:tls";
import { pemAt } from "./pem.js";
import type { AgentTls } from "./settings.js";
import { SettingsError } from "./typed-text.js";

/** Throws SettingsError, which names the variable of the file that cannot be used. */
export function tlsOptions(
  { verify, caFile, caPath, certFile, keyFile, serverName, alsoTrusted = [] }: AgentTls,
  prefix: string,
): AgentOptions {
  // The order of both command lines (go-rootcerts).
  const ca =
    caFile !== null
      ? [pemAt(`${prefix}_CACERT`, caFile, "certificate")]
      : caPath !== null
        ? certificatesIn(`${prefix}_CAPATH`, caPath)
        : [...rootCertificates, ...systemBundle(), ...alsoTrusted.flatMap(certificatesAt)];
  const pair =
    certFile === null || keyFile === null
      ? {}
      : {
          cert: pemAt(`${prefix}_CLIENT_CERT`, certFile, "certificate"),
          key: pemAt(`${prefix}_CLIENT_KEY`, keyFile, "private key"),
        };
  return {
    rejectUnauthorized: verify,
    // One context for all connections: options would be parsed again for each of them.
    secureContext: usable(`${prefix}_CLIENT_KEY`, `${keyFile} is not the PEM key of ${certFile}`, () =>
      createSecureContext({ ca, ...pair }),
    ),
    // RFC 6066 has no IP address in SNI. The certificate is checked for it all the same.
    ...(serverName !== null && {
      servername: isIP(serverName) ? "" : serverName,
      checkServerIdentity: (_, peer) => checkServerIdentity(serverName, peer),
    }),
  };
}

/** Every file in the folder and below must be a certificate, as for both command lines. */
function certificatesIn(variable: string, folder: string): Buffer[] {
  const names = usable(variable, `cannot read the folder ${folder}`, () =>
    readdirSync(folder, { recursive: true, encoding: "utf8" }).sort(),
  );
  const files = names
    .map((name) => join(folder, name))
    .filter((path) => statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true);
  if (files.length === 0) throw new SettingsError(variable, `${folder} contains no file`);
  return files.map((path) => pemAt(variable, path, "certificate"));
}

function usable<T>(variable: string, problem: string, attempt: () => T): T {
  try {
    return attempt();
  } catch (cause) {
    throw new SettingsError(variable, `${problem} (${(cause as NodeJS.ErrnoException).code ?? "unknown error"})`, {
      cause,
    });
  }
}

/**
 * Of a file, or of the files in a folder. What is not a certificate is left out, as by Go and Node.js: the variable is
 * every program's.
 */
function certificatesAt(path: string): string[] {
  try {
    if (statSync(path).isDirectory())
      return readdirSync(path, { withFileTypes: true }).flatMap((entry) =>
        entry.isDirectory() ? [] : certificatesAt(join(path, entry.name)),
      );
    const text = readFileSync(path, "utf8");
    return text.includes("-----BEGIN CERTIFICATE-----") ? [text] : [];
  } catch {
    return [];
  }
}

/** Where Go looks on Linux (crypto/x509/root_linux.go): Node has its own list instead of the system's. */
const SYSTEM_BUNDLES = [
  "/etc/ssl/certs/ca-certificates.crt",
  "/etc/pki/tls/certs/ca-bundle.crt",
  "/etc/ssl/ca-bundle.pem",
  "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
  "/etc/ssl/cert.pem",
];

function systemBundle(): string[] {
  return SYSTEM_BUNDLES.map(certificatesAt).find((found) => found.length > 0) ?? [];
}
