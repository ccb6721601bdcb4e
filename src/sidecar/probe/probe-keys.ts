/**
 * Derives the keys for authenticated probing. Each node has a static X25519 key pair, and signs the public key into its
 * state in KV. From these, two nodes derive one HMAC key for each direction without exchanging a message. They need two
 * keys because a STAMP packet does not say which way it travels: with one key, B's reply to A could be replayed to A's
 * reflector as a probe from B.
 */
import { createPrivateKey, createPublicKey, diffieHellman, hkdfSync, type KeyObject } from "node:crypto";
import { join } from "node:path";
import { loadOrCreateSecret } from "../disk/atomic-file.js";

const PROBE_KEY_BYTES = 32;
const HKDF_DOMAIN = "hypercore-ibrl probe hmac v1";

export interface ProbeKeyPair {
  /** The raw X25519 public key, 32 bytes long. */
  publicKey: Uint8Array;
  privateKey: KeyObject;
}

export interface AgreedKeys {
  /** The HMAC key for the probes that this node sends, and for their replies. */
  outgoing: Uint8Array;
  /** The HMAC key for the probes that this node reflects, and for its replies. */
  incoming: Uint8Array;
}

export type KeyAgreement =
  | { ok: true; keys: AgreedKeys }
  | { ok: false; reason: "key-length" | "own-key" | "weak-key" };

/** Builds a key pair from a raw 32-byte private key. Throws a RangeError for any other length. */
export function probeKeysFromPrivate(raw: Uint8Array): ProbeKeyPair {
  if (raw.length !== PROBE_KEY_BYTES) throw new RangeError("an X25519 private key has 32 octets");
  const privateKey = createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, raw]), format: "der", type: "pkcs8" });
  const spki = createPublicKey(privateKey).export({ format: "der", type: "spki" });
  return { publicKey: new Uint8Array(spki.subarray(SPKI_PREFIX.length)), privateKey };
}

/**
 * Derives both HMAC keys with HKDF-SHA-256 (RFC 5869) from the X25519 secret. The HKDF info is the domain, both public
 * keys in byte order, and the public key of the end that sends the probes. `shared` is a configured secret that
 * replaces the X25519 secret; each direction still gets its own key.
 */
export function agreeProbeKeys(own: ProbeKeyPair, peerPublicKey: Uint8Array, shared?: Uint8Array): KeyAgreement {
  if (peerPublicKey.length !== PROBE_KEY_BYTES) return { ok: false, reason: "key-length" };
  if (Buffer.compare(own.publicKey, peerPublicKey) === 0) return { ok: false, reason: "own-key" };
  const secret = shared ?? sharedSecret(own.privateKey, peerPublicKey);
  if (secret === undefined) return { ok: false, reason: "weak-key" };
  const sorted = [own.publicKey, peerPublicKey].sort(Buffer.compare);
  const derive = (senderKey: Uint8Array): Uint8Array => {
    const info = Buffer.concat([Buffer.from(HKDF_DOMAIN), ...sorted, senderKey]);
    return new Uint8Array(hkdfSync("sha256", secret, Buffer.alloc(0), info, PROBE_KEY_BYTES));
  };
  return { ok: true, keys: { outgoing: derive(own.publicKey), incoming: derive(peerPublicKey) } };
}

// These DER prefixes precede the 32 key bytes in SPKI and PKCS #8 (RFC 8410).
const SPKI_PREFIX = Buffer.from("302a300506032b656e032100", "hex");
const PKCS8_PREFIX = Buffer.from("302e020100300506032b656e04220420", "hex");

/**
 * Returns undefined for a small-order public key, whose shared secret is the same for everyone. OpenSSL rejects it too.
 */
function sharedSecret(privateKey: KeyObject, peerPublicKey: Uint8Array): Buffer | undefined {
  try {
    const publicKey = createPublicKey({
      key: Buffer.concat([SPKI_PREFIX, peerPublicKey]),
      format: "der",
      type: "spki",
    });
    const secret = diffieHellman({ privateKey, publicKey });
    return secret.every((octet) => octet === 0) ? undefined : secret;
  } catch {
    return undefined;
  }
}

/**
 * The file that stores the X25519 private key beside the node's identity key. With a new key after each restart, peers
 * would refuse this node's probes until they had read its state again. Losing the file causes only that delay.
 */
export const PROBE_KEY_FILE = "probe.key";

/** Reads the key file (32 bytes in hex, mode 0600), and creates it if it is missing. Throws StateError. */
export function loadOrCreateProbeKeys(stateDir: string): ProbeKeyPair {
  const invalid = ["is not 32 octets in hex", "Remove it: a new probing key is made."] as const;
  return probeKeysFromPrivate(Buffer.from(loadOrCreateSecret(join(stateDir, PROBE_KEY_FILE), invalid), "hex"));
}
