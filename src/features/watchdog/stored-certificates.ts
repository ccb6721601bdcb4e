/** Says when the certificates that an install has stored in Nomad expire, and which flags replace them. */
import type { X509Certificate } from "node:crypto";
import { parseCertificates } from "../../base/node/pem.js";
import { DAY_MS } from "../../base/text/time-text.js";

export interface StoredCertificate {
  /** The environment variable that names the file. */
  variable: string;
  name: string;
  /** The flags of `hypercore install` that replace the file. */
  flags: string;
  expiresAtMs: number;
  /** Two weeks before the expiry, or the start of the last third of the certificate's life if that is later. */
  warnsAtMs: number;
}

const WARNING_MS = 14 * DAY_MS;

const FILES = [
  {
    variable: "CONSUL_CLIENT_CERT",
    name: "client certificate for Consul",
    flags: "--client-consul-cert FILE --client-consul-key FILE",
  },
  {
    variable: "NOMAD_CLIENT_CERT",
    name: "client certificate for Nomad",
    flags: "--set nomad-client-cert=FILE --set nomad-client-key=FILE",
  },
  {
    variable: "IBRL_TLS_CERT_FILE",
    name: "certificate of the sidecars' API",
    flags: "--set tls-cert-file=FILE --set tls-key-file=FILE",
  },
  {
    variable: "IBRL_BEACON_CERT_FILE",
    name: "client certificate for other clusters",
    flags: "--set beacon-cert-file=FILE --set beacon-key-file=FILE",
  },
  { variable: "CONSUL_CACERT", isCa: true, name: "CA of Consul", flags: "--client-consul-ca FILE" },
  { variable: "NOMAD_CACERT", isCa: true, name: "CA of Nomad", flags: "--set nomad-ca-file=FILE" },
  {
    variable: "IBRL_TLS_CLIENT_CA_FILE",
    isCa: true,
    name: "CA of the API's clients",
    flags: "--set tls-client-ca-file=FILE",
  },
  { variable: "IBRL_BEACON_CA_FILE", isCa: true, name: "CA of other clusters", flags: "--set beacon-ca-file=FILE" },
];

/** Returns the files in the order of their expiry. `read` returns the PEM text of the file that a variable names. */
export function storedCertificates(read: (variable: string) => string | undefined): StoredCertificate[] {
  return FILES.flatMap(({ isCa, ...file }) => {
    const all = parseCertificates(read(file.variable) ?? "")
      .map(timesOf)
      .sort(byExpiry);
    // A chain needs each of its certificates, whereas a file of CAs often keeps one that has been replaced.
    const times = all.at(isCa ? -1 : 0);
    return times === undefined ? [] : { ...file, ...times };
  }).sort(byExpiry);
}

type Times = Pick<StoredCertificate, "expiresAtMs" | "warnsAtMs">;

const byExpiry = (a: Times, b: Times) => a.expiresAtMs - b.expiresAtMs;

function timesOf({ validFrom, validTo }: X509Certificate): Times {
  const expiresAtMs = Date.parse(validTo);
  const thirdOfLifeMs = Math.round((expiresAtMs - Date.parse(validFrom)) / 3);
  return { expiresAtMs, warnsAtMs: expiresAtMs - Math.min(WARNING_MS, thirdOfLifeMs) };
}
