/**
 * Reads the roots of Consul's Connect CA, and compares them with a file of CAs. With auto_encrypt or auto_config, that CA
 * signs the certificates of the client agents.
 */
import type { X509Certificate } from "node:crypto";
import * as json from "../../base/json/json-fields.js";
import { parseCertificates } from "../../base/node/pem.js";
import { type CallOptions, ConsulError } from "./api.js";
import type { Transport } from "./transport.js";

export type ConnectRoot = ReturnType<typeof connectRoot.read>;
const connectRoot = json.object({
  pem: json.at("RootCert", json.text),
  isActive: json.at("Active", json.boolean),
  intermediatePems: json.at("IntermediateCerts", json.arrayOrEmpty(json.text)),
});

/** Returns none if Connect is turned off. Rejects with ConsulError. */
export async function readConnectRoots(transport: Transport, options?: CallOptions): Promise<readonly ConnectRoot[]> {
  try {
    return await transport.call(options, {
      operation: "connect.ca",
      needs: "no rule",
      request: { method: "GET", path: "/connect/ca/roots" },
      decode: (response) => json.property("Roots", json.arrayOrEmpty(connectRoot)).read(response.json()),
    });
  } catch (error) {
    if (error instanceof ConsulError && error.message.includes("Connect must be enabled")) return [];
    throw error;
  }
}

/**
 * Returns the active root if the PEM text `cas` has only an earlier one. In a rotation, the old root signs the new root's
 * key for a week. Consul drops the old root from its list before that certificate, `crossSigned`, expires.
 */
export function findRotation(
  cas: string,
  roots: readonly ConnectRoot[],
): { rootPem: string; crossSigned: X509Certificate | undefined } | undefined {
  const { pem = "", intermediatePems = [] } = roots.find(({ isActive }) => isActive) ?? {};
  const trusted = parseCertificates(cas);
  const isTrusted = (certificate: X509Certificate) => trusted.some(({ publicKey }) => certificate.verify(publicKey));
  // A root from Vault can come with the chain of its own issuers.
  if (pem === "" || parseCertificates(pem).some(isTrusted)) return undefined;
  const crossSigned = parseCertificates(intermediatePems.join("\n")).find(isTrusted);
  return crossSigned !== undefined || trusted.some(isConnectRoot) ? { rootPem: pem, crossSigned } : undefined;
}

function isConnectRoot({ subjectAltName = "" }: X509Certificate): boolean {
  return /URI:spiffe:\/\/[\w-]+\.consul\b/.test(subjectAltName);
}
