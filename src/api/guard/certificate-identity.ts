/** Identifies a peer by its TLS certificate, which the TLS handshake has already verified. */
import { createHash, X509Certificate } from "node:crypto";
import type { PeerCertificate } from "node:tls";

/**
 * Matches one entry of `subjectaltname`. Node quotes a value that could be mistaken for two entries (CVE-2021-44532),
 * so the entries must be parsed in sequence and never searched for.
 */
const ALT_NAME_ENTRY = /(?:^|, )([A-Za-z ]+):("(?:[^"\\]|\\.)*"|[^,"]*)/gy;

/**
 * Returns the certificate's URIs (SPIFFE, Consul Connect) followed by its DNS names, or its common name if it has
 * neither. Returns an empty list if there is no certificate.
 */
export function certificateIdentities(
  certificate: Pick<PeerCertificate, "subject" | "subjectaltname"> | undefined,
): string[] {
  if (certificate === undefined) return [];
  const text = certificate.subjectaltname ?? "";
  const entries = [...text.matchAll(ALT_NAME_ENTRY)];
  // All entries are ignored unless the whole text parses. A quoted entry is skipped: no valid name needs quotes.
  const isFullyParsed = entries.map(([entry]) => entry).join("") === text;
  const namesOfKind = (wanted: string) =>
    entries.flatMap(([, kind, value = ""]) =>
      isFullyParsed && kind === wanted && !value.startsWith('"') ? value : [],
    );
  const names = [...namesOfKind("URI"), ...namesOfKind("DNS")];
  const commonName: unknown = certificate.subject?.CN;
  return names.length > 0 || typeof commonName !== "string" || commonName === "" ? names : [commonName];
}

/**
 * Returns the SHA-256 hash, in lower-case hex, of a DER or PEM certificate. For a PEM chain it hashes the first one.
 */
export function certificateHash(certificate: Buffer | undefined): string | undefined {
  return certificate === undefined
    ? undefined
    : createHash("sha256").update(new X509Certificate(certificate).raw).digest("hex");
}
