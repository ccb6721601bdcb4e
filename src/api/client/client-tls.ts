/**
 * Sets up TLS for a gRPC client. The server's expected name can be a DNS name, an IP address, or a SPIFFE URI, which is
 * the only name in a Consul Connect certificate.
 */
import { isIP } from "node:net";
import { checkServerIdentity, type PeerCertificate } from "node:tls";
import { type ChannelCredentials, type ClientOptions, credentials } from "@grpc/grpc-js";
import { certificateIdentities } from "../guard/certificate-identity.js";

/** The certificates and the key are in PEM format. */
export interface ClientTls {
  /** If the field is absent, the CAs that are built into Node.js are trusted. */
  ca?: Buffer;
  cert?: Buffer;
  key?: Buffer;
  /** The server's certificate must have this name. The default is the host part of the address. */
  serverName?: string;
}

/**
 * Returns plain-text credentials if `tls` is undefined. Throws OpenSSL's error if the key does not match the
 * certificate.
 */
export function createChannelCredentials(address: string, tls: ClientTls | undefined): ChannelCredentials {
  if (tls === undefined) return credentials.createInsecure();
  const expected = tls.serverName ?? stripPort(address);
  return credentials.createSsl(tls.ca ?? null, tls.key ?? null, tls.cert ?? null, {
    checkServerIdentity: (_name, certificate) => checkServerName(expected, certificate),
  });
}

export function channelOptions(address: string, tls: ClientTls | undefined): ClientOptions {
  return {
    // Ignore an HTTP proxy that the environment sets.
    "grpc.enable_http_proxy": 0,
    // Report errors at once. The caller can try again.
    "grpc.enable_retries": 0,
    ...(tls === undefined ? {} : { "grpc.ssl_target_name_override": chooseSniName(tls, address) }),
  };
}

/**
 * Returns the name to send in SNI. SNI allows neither IP addresses (RFC 6066) nor URIs, so those become "localhost".
 * `checkServerName` still checks the certificate against the real name.
 */
function chooseSniName(tls: ClientTls, address: string): string {
  const expected = tls.serverName ?? stripPort(address);
  return isIP(expected) !== 0 || expected.includes("/") ? "localhost" : expected;
}

function checkServerName(expected: string, certificate: PeerCertificate): Error | undefined {
  if (!expected.includes("://")) return checkServerIdentity(expected, certificate);
  const names = certificateIdentities(certificate);
  return names.includes(expected)
    ? undefined
    : new Error(`the server's certificate is for ${names.join(", ") || "no name"}, not for ${expected}`);
}

function stripPort(address: string): string {
  return address.slice(0, address.lastIndexOf(":")).replace(/^\[|\]$/g, "");
}
