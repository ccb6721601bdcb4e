/**
 * The names in a client certificate, after TLS has verified it: URIs (SPIFFE, Consul Connect), then DNS names. If it
 * has neither, the common name.
 */
import { createHash, X509Certificate } from "node:crypto";
import type { PeerCertificate } from "node:tls";

/**
 * Node quotes a value that could be taken for two (CVE-2021-44532), so entries are read one by one, never searched for.
 */
const ENTRY = /(?:^|, )([A-Za-z ]+):("(?:[^"\\]|\\.)*"|[^,"]*)/gy;

/** Empty without a certificate. */
export function identitiesOf(certificate: Pick<PeerCertificate, "subject" | "subjectaltname"> | undefined): string[] {
  if (certificate === undefined) return [];
  const text = certificate.subjectaltname ?? "";
  const entries = [...text.matchAll(ENTRY)];
  // None counts if the text is not as expected. A quoted one holds what no name of ours has.
  const isUnderstood = entries.map(([entry]) => entry).join("") === text;
  const of = (wanted: string) =>
    entries.flatMap(([, kind, value = ""]) => (isUnderstood && kind === wanted && !value.startsWith('"') ? value : []));
  const found = [...of("URI"), ...of("DNS")];
  const commonName: unknown = certificate.subject?.CN;
  return found.length > 0 || typeof commonName !== "string" || commonName === "" ? found : [commonName];
}

/** Lower-case hex SHA-256 of a certificate, in DER or PEM (the first of a chain); undefined without one. */
export function certificateHash(certificate: Buffer | undefined): string | undefined {
  return certificate === undefined
    ? undefined
    : createHash("sha256").update(new X509Certificate(certificate).raw).digest("hex");
}
